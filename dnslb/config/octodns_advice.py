"""Shows the octoDNS settings of a hosted DNS service that was named as if it were a provider.

The settings equal those that ``dnslb init`` writes; a test compares them.
"""

import re
from typing import NamedTuple

from dnslb.errors import InvalidValue

_ZONES = 'dnslb-zones = ["example.org"]'
"""Needed by a class that cannot list its zones."""


class _Service(NamedTuple):
    """The octoDNS settings of one hosted DNS service."""

    class_name: str
    arguments: str
    """The contents of the ``octodns`` table, as TOML."""


_SERVICES_BY_PREFIX = {
    "azure": _Service(
        "octodns_azure.AzureProvider",
        'client_id = "env:AZURE_APPLICATION_ID", key = "env:AZURE_AUTHENTICATION_KEY", '
        'directory_id = "env:AZURE_DIRECTORY_ID", sub_id = "env:AZURE_SUBSCRIPTION_ID", '
        'resource_group = "env:AZURE_RESOURCE_GROUP"',
    ),
    "bunny": _Service("octodns_bunny.BunnyProvider", 'api_key = "env:BUNNY_API_KEY"'),
    "desec": _Service("octodns_desec.DesecProvider", 'token = "env:DESEC_TOKEN"'),
    "digitalocean": _Service(
        "octodns_digitalocean.DigitalOceanProvider", 'token = "env:DIGITALOCEAN_TOKEN"'
    ),
    "dnsimple": _Service(
        "octodns_dnsimple.DnsimpleProvider",
        'token = "env:DNSIMPLE_TOKEN", account = "env:DNSIMPLE_ACCOUNT"',
    ),
    "gandi": _Service("octodns_gandi.GandiProvider", 'token = "env:GANDI_TOKEN"'),
    "gcore": _Service(
        "octodns_gcore.GCoreProvider", f'token = "env:GCORE_TOKEN", token_type = "APIKey", {_ZONES}'
    ),
    "google": _Service(
        "octodns_googlecloud.GoogleCloudProvider",
        'project = "env:GOOGLE_CLOUD_PROJECT", credentials_file = "/etc/dnslb/google.json", '
        f"{_ZONES}",
    ),
    "hetzner": _Service(
        "octodns_hetzner.HetznerProvider", 'token = "env:HETZNER_TOKEN", backend = "hcloud"'
    ),
    "ns1": _Service("octodns_ns1.Ns1Provider", 'api_key = "env:NS1_API_KEY"'),
    "scaleway": _Service(
        "octodns_scaleway.ScalewayProvider", f'token = "env:SCALEWAY_SECRET_KEY", {_ZONES}'
    ),
}
_CREDENTIAL_KEY_RE = re.compile(r"token|key|secret", re.IGNORECASE)


def _find_service(text: str) -> _Service | None:
    word = re.sub(r"[\W_]", "", text.lower())
    services = _SERVICES_BY_PREFIX.items()
    return next((service for prefix, service in services if word.startswith(prefix)), None)


def reject_octodns_service(provider: str) -> None:
    """Raise `InvalidValue` with the settings to write if ``provider`` needs octoDNS."""
    if (service := _find_service(provider)) is not None:
        raise InvalidValue(
            f'{provider[:80]!r} is supported through octoDNS; write "octodns" here, and below it '
            f'octodns-class = "{service.class_name}" and the table '
            f"octodns = {{ {service.arguments} }}. To install the class, see "
            "docs/providers/octodns.md"
        )


def octodns_key_hint(key: str) -> str:
    """Return a hint if ``key`` names a credential of a service that needs octoDNS; or ""."""
    if (service := _find_service(key)) is None or not _CREDENTIAL_KEY_RE.search(key):
        return ""
    return (
        "; this service is supported through octoDNS, so its credentials belong in the table "
        f"octodns = {{ {service.arguments} }}; see docs/providers/octodns.md"
    )
