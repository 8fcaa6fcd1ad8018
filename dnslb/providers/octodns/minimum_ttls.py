"""The lowest TTLs that the DNS services behind octoDNS provider classes accept."""

from collections.abc import Mapping

_TTL_MIN_S_BY_PACKAGE = {
    "octodns_digitalocean": 30,
    "octodns_dnsimple": 60,  # https://support.dnsimple.com/articles/what-is-ttl/
    "octodns_gandi": 300,
    "octodns_hetzner": 60,
    "octodns_ovh": 60,
    "octodns_scaleway": 60,
}
CLOUDFLARE_TTL_MIN_S = 60
GCORE_TTL_MINS_S = (1, 30, 120)
"""The minimum TTLs of Gcore's plans Enterprise, Pro and Free."""


def minimum_ttl(class_name: str, settings: Mapping[str, object]) -> int:
    """Return the minimum TTL for the class with this dotted name, or 1 if none is known.

    A minimum that differs between zones is reported by `Adapter.minimum_ttl` instead.
    """
    package = class_name.partition(".")[0]
    if package == "octodns_cloudflare":
        # The class enforces its own setting, which Enterprise accounts can lower.
        configured_s = settings.get("min_ttl")
        return configured_s if isinstance(configured_s, int) else CLOUDFLARE_TTL_MIN_S
    return _TTL_MIN_S_BY_PACKAGE.get(package, 1)


def minimum_ttl_of_any_plan(class_name: str, settings: Mapping[str, object]) -> int:
    """Return the lowest TTL that is safe to advise before the zone has been read."""
    if class_name.partition(".")[0] == "octodns_gcore":
        return max(GCORE_TTL_MINS_S)
    return minimum_ttl(class_name, settings)
