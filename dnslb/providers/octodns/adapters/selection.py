"""Chooses the adapter and the default settings for an octoDNS provider class."""

import inspect
from collections.abc import Mapping
from typing import Any, NamedTuple

from dnslb.providers.octodns.adapters.azure import AzureAdapter
from dnslb.providers.octodns.adapters.bunny import BunnyAdapter
from dnslb.providers.octodns.adapters.cloudflare import CloudflareAdapter
from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.adapters.desec import DesecAdapter
from dnslb.providers.octodns.adapters.digitalocean import DigitalOceanAdapter
from dnslb.providers.octodns.adapters.dnsimple import DnsimpleAdapter
from dnslb.providers.octodns.adapters.gandi import GandiAdapter
from dnslb.providers.octodns.adapters.gcore import GcoreAdapter
from dnslb.providers.octodns.adapters.google import GoogleAdapter
from dnslb.providers.octodns.adapters.hetzner import HetznerAdapter
from dnslb.providers.octodns.adapters.ns1 import Ns1Adapter
from dnslb.providers.octodns.adapters.rfc2136 import Rfc2136Adapter
from dnslb.providers.octodns.adapters.route53 import Route53Adapter
from dnslb.providers.octodns.adapters.scaleway import ScalewayAdapter
from dnslb.providers.octodns.class_loader import (
    class_defining_apply,
    class_defining_method,
    class_label,
    package_version,
)
from dnslb.providers.octodns.minimum_ttls import CLOUDFLARE_TTL_MIN_S
from dnslb.providers.octodns.worker_protocol import UnreviewedVersion
from dnslb.providers.octodns.write_behaviour import may_rewrite_zone, reviewed_version

_CLOUDFLARE_DEFAULTS = {
    "min_ttl": CLOUDFLARE_TTL_MIN_S,
    "retry_period": 1,
    # Retry once, because Cloudflare sporadically returns 403 for a valid token.
    "auth_error_retry_count": 1,
    "records_per_page": 5000,
    "timeout": 10,
}
DEFAULT_SETTINGS_BY_CLASS: dict[str, Mapping[str, object]] = {
    # Turn off page rules: reading them needs a permission that a DNS-only API token lacks.
    "octodns_cloudflare.CloudflareProvider": {**_CLOUDFLARE_DEFAULTS, "pagerules": False},
    "octodns_cloudflare.CloudflareInternalProvider": _CLOUDFLARE_DEFAULTS,
    "octodns_desec.DesecProvider": {"retries": 2, "backoff": 1, "max_sleep": 5, "timeout": 5},
}
"""Timeout and retry settings that suit a failover. The defaults of octoDNS are meant for batch
jobs, and can wait minutes to retry.

The key is the provider class that defines ``__init__``, so a subclass with its own constructor does
not get these settings.
"""

_ADAPTERS: dict[str, type[Adapter]] = {
    "octodns_bind.Rfc2136Provider": Rfc2136Adapter,
    "octodns_cloudflare.CloudflareProvider": CloudflareAdapter,
    "octodns_desec.DesecProvider": DesecAdapter,
    "octodns_hetzner.HetznerProvider": HetznerAdapter,
    "octodns_route53.Route53Provider": Route53Adapter,
}


class _BoundAdapter(NamedTuple):
    adapter: type[Adapter]
    risks: str
    """What can happen without it, worded to follow "dnslb may"."""


_GAP = "leave a name without addresses during an update"
_VERSION_BOUND_ADAPTERS = {
    "octodns_azure.AzureBaseProvider": _BoundAdapter(
        AzureAdapter, "misread alias records, and need more than the role DNS Zone Contributor"
    ),
    "octodns_bunny.BunnyProvider": _BoundAdapter(
        BunnyAdapter, f"overwrite routed or monitored records, and {_GAP}"
    ),
    "octodns_digitalocean.DigitalOceanProvider": _BoundAdapter(DigitalOceanAdapter, _GAP),
    "octodns_dnsimple.DnsimpleProvider": _BoundAdapter(
        DnsimpleAdapter, f"overwrite regional records, and {_GAP}"
    ),
    "octodns_gandi.GandiProvider": _BoundAdapter(
        GandiAdapter, f"trust an incomplete listing, and {_GAP}"
    ),
    "octodns_gcore._BaseProvider": _BoundAdapter(
        GcoreAdapter, "overwrite dynamic or disabled records, and use a TTL that the plan refuses"
    ),
    "octodns_googlecloud.GoogleCloudProvider": _BoundAdapter(
        GoogleAdapter, "write a private zone instead of the public one, and miss routing policies"
    ),
    "octodns_ns1.Ns1Provider": _BoundAdapter(
        Ns1Adapter, "overwrite linked records and filter chains"
    ),
    "octodns_scaleway.ScalewayProvider": _BoundAdapter(
        ScalewayAdapter, "miss all but the first 1,000 records of a zone"
    ),
}
"""The adapters that apply only to the reviewed version of the class that implements ``_apply``.

Other versions run unchanged.
"""


def with_default_settings(cls: type, settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return ``settings`` plus those of dnslb's defaults that the installed class accepts."""
    defaults = DEFAULT_SETTINGS_BY_CLASS.get(class_defining_method(cls, "__init__"), {})
    constructors = [vars(base)["__init__"] for base in cls.__mro__ if "__init__" in vars(base)]
    parameters = {name for init in constructors for name in inspect.signature(init).parameters}
    return {key: value for key, value in defaults.items() if key in parameters} | dict(settings)


def adapter_class_for(provider_class: type, settings: Mapping[str, Any]) -> type[Adapter]:
    """Return the adapter for ``provider_class`` or its nearest base class."""
    writer_class = class_defining_apply(provider_class)
    is_reviewed = package_version(writer_class) == reviewed_version(writer_class)
    if writer_class in _VERSION_BOUND_ADAPTERS and is_reviewed:
        return _VERSION_BOUND_ADAPTERS[writer_class].adapter
    class_names = map(class_label, provider_class.__mro__)
    adapter_class = next((_ADAPTERS[name] for name in class_names if name in _ADAPTERS), Adapter)
    if adapter_class is HetznerAdapter and settings.get("backend") != "hcloud":
        return Adapter
    return adapter_class


def unreviewed_version(writer_class: str) -> UnreviewedVersion | None:
    """Return the installed version of the class that writes, if another one was reviewed."""
    version = package_version(writer_class)
    if may_rewrite_zone(writer_class) or version == reviewed_version(writer_class):
        return None  # In the first case, the operator has already accepted the worst.
    bound_adapter = _VERSION_BOUND_ADAPTERS.get(writer_class)
    return UnreviewedVersion(writer_class, version, bound_adapter.risks if bound_adapter else "")
