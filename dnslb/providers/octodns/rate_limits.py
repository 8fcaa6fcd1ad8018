"""The API rate limits of the DNS services behind octoDNS provider classes."""

from typing import NamedTuple

from dnslb.model.dns.rate_limit import CallLimits, RateLimit

_MINUTE_S = 60.0
_HOUR_S = 3600.0
_DAY_S = 86_400.0
READS_PER_WRITE = 2
"""Zone reads per write: after the lease check, and to confirm it."""

_DEFAULT_LIMITS = (RateLimit(1200, 5 * _MINUTE_S),)
"""The rate limit assumed for a service whose limit is not known."""
_LIMITS_BY_PACKAGE: dict[str, tuple[RateLimit, ...]] = {
    # Zone files and self-hosted name servers have no rate limit.
    "octodns": (),
    "octodns_bind": (),
    "octodns_powerdns": (),
    # These limits are from each service's documentation. Per-second limits are averaged over ten
    # seconds, since a single zone read can use more than half of one second's allowance.
    "octodns_autodns": (RateLimit(30, 10.0),),
    "octodns_cloudflare": (RateLimit(1200, 5 * _MINUTE_S),),
    "octodns_desec": (
        RateLimit(50, _MINUTE_S),
        RateLimit(2000, _DAY_S),
        RateLimit(15, _MINUTE_S, writes_only=True),
        RateLimit(100, _HOUR_S, writes_only=True),
        RateLimit(300, _DAY_S, writes_only=True),
    ),
    "octodns_digitalocean": (RateLimit(250, _MINUTE_S), RateLimit(5000, _HOUR_S)),
    "octodns_dnsimple": (RateLimit(2400, _HOUR_S),),
    "octodns_hetzner": (RateLimit(3600, _HOUR_S),),
    "octodns_route53": (RateLimit(50, 10.0),),
}
"""The known rate limits, by the Python package of the provider class."""
_ZONE_LIMITS_BY_PACKAGE = {"octodns_azure": (RateLimit(60, _MINUTE_S),)}
"""The known limits on the calls that list one zone. They do not slow down other zones."""


class ZoneQuota(NamedTuple):
    """A service's documented limits on the RRsets of one zone."""

    records_per_rrset: int
    writes_per_minute: int
    """Each RRset counts as one write."""


_QUOTA_BY_CLASS = {
    "octodns_azure.AzureProvider": ZoneQuota(20, 200),
    "octodns_azure.AzurePrivateProvider": ZoneQuota(20, 60),
}


def zone_quota(class_name: str) -> ZoneQuota | None:
    return _QUOTA_BY_CLASS.get(class_name)


def known_limits(class_name: str) -> tuple[RateLimit, ...]:
    """Return the documented limits that apply to one zone of the class with this dotted name."""
    package = class_name.partition(".")[0]
    return _LIMITS_BY_PACKAGE.get(package, ()) + _ZONE_LIMITS_BY_PACKAGE.get(package, ())


def call_limits(class_name: str) -> CallLimits | None:
    """Return the limits for the class with this dotted name; None if its service has none."""
    limits = _LIMITS_BY_PACKAGE.get(class_name.partition(".")[0], _DEFAULT_LIMITS)
    if quota := zone_quota(class_name):
        limits += (RateLimit(quota.writes_per_minute, _MINUTE_S, writes_only=True),)
        return CallLimits(limits, READS_PER_WRITE, calls_per_record=1, writes_per_record=1)
    # Some provider classes need two calls per record: one to delete it and one to recreate it.
    return CallLimits(limits, READS_PER_WRITE, calls_per_record=2) if limits else None
