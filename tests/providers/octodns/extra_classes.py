"""The octoDNS classes of the extra ``tests-hosted``, and how to point them at their doubles.

Nothing here imports them, so that tests can be collected without the extra.
"""

import functools
import importlib.util
import json
import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.doubles.hosted.api import API_TOKEN, FakeHostedApi
from tests.doubles.hosted.azure import Azure
from tests.doubles.hosted.bunny import Bunny
from tests.doubles.hosted.digitalocean import DigitalOcean
from tests.doubles.hosted.dnsimple import Dnsimple
from tests.doubles.hosted.gandi import Gandi
from tests.doubles.hosted.gcore import Gcore
from tests.doubles.hosted.google import Google
from tests.doubles.hosted.ns1 import Ns1
from tests.doubles.hosted.ovh import Ovh
from tests.doubles.hosted.record_services import RecordService
from tests.doubles.hosted.scaleway import Scaleway


class ExtraClass(NamedTuple):
    name: str
    settings: Mapping[str, Any] = {"token": API_TOKEN}
    lists_zones: bool = True


_AZURE_SETTINGS = {
    "sub_id": "s",
    "resource_group": "g",
    "directory_id": "tenant",
    "client_id": "client",
    "key": API_TOKEN,
}
_OVH_SETTINGS = {
    "endpoint": "ovh-eu",
    "application_key": API_TOKEN,
    "application_secret": "not-a-secret",
    "consumer_key": "not-a-key",
}
EXTRA_CLASS_BY_API: dict[type[FakeHostedApi], ExtraClass] = {
    Azure: ExtraClass("octodns_azure.AzureProvider", _AZURE_SETTINGS),
    Bunny: ExtraClass("octodns_bunny.BunnyProvider", {"api_key": API_TOKEN}),
    DigitalOcean: ExtraClass("octodns_digitalocean.DigitalOceanProvider"),
    Dnsimple: ExtraClass("octodns_dnsimple.DnsimpleProvider", {"token": API_TOKEN, "account": 1}),
    Gandi: ExtraClass("octodns_gandi.GandiProvider"),
    Gcore: ExtraClass("octodns_gcore.GCoreProvider", lists_zones=False),
    Google: ExtraClass("octodns_googlecloud.GoogleCloudProvider", {"project": "p"}, False),
    Ns1: ExtraClass("octodns_ns1.Ns1Provider", {"api_key": API_TOKEN}),
    Ovh: ExtraClass("octodns_ovh.OvhProvider", _OVH_SETTINGS, lists_zones=False),
    Scaleway: ExtraClass("octodns_scaleway.ScalewayProvider", lists_zones=False),
}


def require_package(package: str) -> None:
    """Skip the test if this package of the extra is missing."""
    if importlib.util.find_spec(package) is None:
        pytest.skip(
            f"{package} not found: install the extra tests-hosted, as tests/run --slow does"
        )


def import_extra_class(api_class: type[FakeHostedApi]) -> Any:
    """Return the class for a double, or skip the test if its package is missing."""
    package, _, class_name = EXTRA_CLASS_BY_API[api_class].name.partition(".")
    require_package(package)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # The vendors' SDKs use deprecated modules.
        return getattr(importlib.import_module(package), class_name)


def redirect_extra_class(
    api: RecordService, monkeypatch: pytest.MonkeyPatch, directory: Path
) -> dict[str, Any]:
    """Send every request of the class to ``api`` on loopback, and return the class's settings."""
    from requests.adapters import HTTPAdapter

    import_extra_class(type(api))
    real_send = HTTPAdapter.send

    def send(adapter: HTTPAdapter, request: Any, **options: Any) -> Any:
        assert urlsplit(request.url).hostname in (api.host, api.login_host), request.url
        local_request = request.copy()
        local_request.url = api.url + request.path_url
        return real_send(adapter, local_request, **options)

    monkeypatch.setattr(HTTPAdapter, "send", send)
    settings = dict(EXTRA_CLASS_BY_API[type(api)].settings)
    if isinstance(api, Google):
        monkeypatch.setenv("NO_GCE_CHECK", "true")
        credentials_file = directory / "google.json"
        credentials_file.write_text(_google_service_account())
        settings["credentials_file"] = str(credentials_file)
    return settings


@functools.cache
def _google_service_account() -> str:
    key = rsa.generate_private_key(65537, 1024)  # Short, because each read loads and checks it.
    pem = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    account = {
        "type": "service_account",
        "private_key": pem.decode(),
        "client_email": "dnslb@p.example",
        "token_uri": f"https://{Google.login_host}/token",
    }
    return json.dumps(account)
