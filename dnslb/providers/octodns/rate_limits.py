"""The rate limits of the services behind octoDNS classes."""

from __future__ import annotations

from dnslb.model.rate_limit import CallLimits, RateLimit

_MINUTE_S, _HOUR_S, _DAY_S = 60.0, 3600.0, 86_400.0
_READS_PER_WRITE = 4
"""To prepare it, after the lease check, for the class's own plan, and to read it back."""

_ASSUMED = (RateLimit(1200, 5 * _MINUTE_S),)
"""For a service whose limit is not known."""
_LIMITS: dict[str, tuple[RateLimit, ...]] = {
    # Zone files and the operator's own name servers.
    "octodns": (),
    "octodns_bind": (),
    "octodns_powerdns": (),
    # As each service documents it. A limit per second is taken over ten seconds, since a single
    # read of a zone can exceed half of it.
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
    "octodns_hetzner": (RateLimit(3600, _HOUR_S),),
    "octodns_route53": (RateLimit(50, 10.0),),
}
"""By the package of the class."""


def call_limits(class_name: str) -> CallLimits | None:
    """Return the limits for the class with this dotted name; None if its service has none."""
    limits = _LIMITS.get(class_name.partition(".")[0], _ASSUMED)
    # Some classes remove each record with one call, and create it again with another.
    return CallLimits(limits, _READS_PER_WRITE, calls_per_record=2) if limits else None
