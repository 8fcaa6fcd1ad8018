"""Runs real octoDNS classes in this process, against doubles of their services."""

import functools
import importlib
import os
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from dnslb.model.dns.records import RRset, RRsetKey, ZoneReading
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from dnslb.providers.common.generic_provider import ServiceProvider
from dnslb.providers.octodns.provider import OctodnsProvider
from tests.conformance.provider import (
    ALIAS_NAME,
    ALIAS_TARGET,
    INITIAL_RRSETS,
    MANAGED_NAMES,
    TOKEN,
    ZONE,
    address_rrset,
    apply_plan,
    plan_for,
)
from tests.doubles.hosted.api import API_TOKEN, INNER_ZONE, FakeHostedApi, Fault, Reply
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.doubles.hosted.desec import Desec
from tests.doubles.hosted.hetzner import Hetzner
from tests.doubles.hosted.record_services import RecordService
from tests.doubles.hosted.route53 import Route53
from tests.providers.octodns.extra_classes import (
    EXTRA_CLASS_BY_API,
    redirect_extra_class,
    require_package,
)
from tests.providers.octodns.harness import run_in_process

MARKER_NAME = f"_dnslb.{ZONE}"
PROVIDER_CLASS_BY_API: dict[type[FakeHostedApi], str] = {
    Cloudflare: "octodns_cloudflare.CloudflareProvider",
    Desec: "octodns_desec.DesecProvider",
    Hetzner: "octodns_hetzner.HetznerProvider",
    Route53: "octodns_route53.Route53Provider",
}
"""The classes whose doubles are no `RecordService`; see also `EXTRA_CLASS_BY_API`.

Those of deSEC and Hetzner are in the extra ``tests-hosted``, so their tests must be slow ones.
"""


class HostedHarness[A: FakeHostedApi]:
    """Implements `ProviderHarness` and `FenceHarness`. ``sleep_durations_s`` has the pauses."""

    def __init__(self, api: A, settings: dict[str, Any], sleep_durations_s: list[float]) -> None:
        self.api = api
        self.settings = settings
        self.sleep_durations_s = sleep_durations_s
        self._stored_attributes: dict[RRsetKey, dict[str, str]] = {}
        self._stored_proxied: dict[str, bool] = {}
        self.restart()
        for record_set in INITIAL_RRSETS:
            api.put_rrset(*record_set.key, max(record_set.ttl, api.ttl_min), record_set.values)
        api.put_rrset(ALIAS_NAME, "CNAME", 300, [f"{ALIAS_TARGET}."])
        api.put_rrset(f"other.{ZONE}", "A", 300, ["198.51.100.2"])
        self.write_marker(TOKEN)

    def restart(self, **settings: Any) -> None:
        """Start with a provider that remembers nothing, and has these settings in addition.

        ``accepted_behaviour`` goes to the provider, and the others to its class.
        """
        api_class = type(self.api)
        options = {"accepted_behaviour": settings.pop("accepted_behaviour", "rrset")}
        if extra_class := EXTRA_CLASS_BY_API.get(api_class):
            class_name = extra_class.name
            options["zones"] = () if extra_class.lists_zones else (ZONE, INNER_ZONE)
        else:
            class_name = PROVIDER_CLASS_BY_API[api_class]
        provider = OctodnsProvider(class_name, self.settings | settings, TOKEN.owner_id, **options)
        self.provider: ServiceProvider = run_in_process(provider)
        assert self.provider.fence is not None
        self.fence = self.provider.fence

    def write_marker(self, token: FencingToken) -> None:
        self.api.put_rrset(MARKER_NAME, "TXT", 300, [f'"{marker.format_marker(token)}"'])

    async def read(self) -> ZoneReading:
        """Read the zone, and store what the controller would for the records' return."""
        reading = await self.provider.read(ZONE, MANAGED_NAMES)
        for key, attributes in reading.attributes.items():
            self._stored_attributes.setdefault(key, {}).update(attributes)
            self._stored_proxied[key.name] = key.name in reading.proxied
        return reading

    async def publish(self, name: str, *addresses: str, ttl: int = 60) -> None:
        """Make ``addresses`` the only ones at ``name``, in one write."""
        current_by_key = (await self.read()).rrsets
        desired_by_key: dict[RRsetKey, RRset | None] = {}
        for rtype in ("A", "AAAA"):
            values = [address for address in addresses if (":" in address) == (rtype == "AAAA")]
            key, new_rrset = (
                RRsetKey(name, rtype),
                address_rrset(name, *values, ttl=ttl) if values else None,
            )
            if new_rrset != current_by_key.get(key):
                desired_by_key[key] = new_rrset
        plan = plan_for(await self.read(), desired_by_key)
        changes = tuple(
            replace(
                change,
                proxied=self._stored_proxied.get(name),
                attributes=tuple(self._stored_attributes.get(change.key, {}).items()),
            )
            for change in plan.changes
        )
        await apply_plan(self.provider, replace(plan, changes=changes))

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None:
        self.api.put_rrset(*key, *((rrset.ttl, rrset.values) if rrset else (0, ())))

    async def set_cname(self, name: str, target: str) -> None:
        self.api.put_rrset(name, "CNAME", 300, [f"{target}."])

    async def break_zone(self) -> None:
        self.api.faults.append(Fault("GET", "", Reply(500, "broken"), float("inf")))

    async def foreign(self) -> object:
        return {
            key: record_set
            for key, record_set in self.api.rrsets().items()
            if key[0] not in MANAGED_NAMES
        }


type Host[A: FakeHostedApi] = Callable[[A], HostedHarness[A]]


@pytest.fixture
def service_host(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Host[Any]]:
    """Serve a double, and point its class at it."""
    sleeps_s: list[float] = []
    for name in [name for name in os.environ if "proxy" in name.lower() or "AWS_" in name]:
        monkeypatch.delenv(name)
    monkeypatch.setattr("time.sleep", sleeps_s.append)
    with ExitStack() as stack:

        def start_harness[A: FakeHostedApi](api: A) -> HostedHarness[A]:
            stack.enter_context(api.serving())
            settings = _redirect_provider_to(api, monkeypatch, sleeps_s, tmp_path)
            return HostedHarness(api, settings, sleeps_s)

        yield start_harness


def _redirect_provider_to(
    api: FakeHostedApi, monkeypatch: pytest.MonkeyPatch, sleeps_s: list[float], directory: Path
) -> dict[str, Any]:
    """Return the settings of the class. Only Cloudflare's has one for the URL."""
    match api:
        case Cloudflare():
            monkeypatch.setattr("octodns_cloudflare.sleep", sleeps_s.append)
            return {"token": API_TOKEN, "api_url": api.url}
        case Desec():
            require_package("octodns_desec")
            # The class uses it; pytest restores the filters after each test.
            warnings.filterwarnings("ignore", "`Record.rrs` is DEPRECATED", DeprecationWarning)
            monkeypatch.setattr("octodns_desec.DesecAPI.API_DOMAINS_URL", api.url)
            return {"token": API_TOKEN}
        case Hetzner():
            require_package("octodns_hetzner")
            client_class = importlib.import_module("hcloud").Client
            monkeypatch.setattr(
                "hcloud.Client", functools.partial(client_class, api_endpoint=api.url)
            )
            return {"token": API_TOKEN, "backend": "hcloud"}
        case RecordService():
            return redirect_extra_class(api, monkeypatch, directory)
    monkeypatch.setenv("AWS_ENDPOINT_URL", api.url)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    monkeypatch.setenv("AWS_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
    # Each client would parse the model of the API again.
    monkeypatch.setattr("botocore.session.create_loader", _cached_loader_factory())
    return {"access_key_id": "not-a-key", "secret_access_key": API_TOKEN}


@functools.cache
def _cached_loader_factory() -> Callable[..., object]:
    return functools.cache(importlib.import_module("botocore.loaders").create_loader)
