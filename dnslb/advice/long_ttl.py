"""Detects a long TTL that the user did not configure, which delays every failover."""

from __future__ import annotations

from dnslb.advice.config_warnings import ConfigWarning
from dnslb.api.alert_kinds import Kind
from dnslb.model.balancers.loadbalancer import Policy

LONG_TTL = Kind.LONG_TTL
"""The kind of the alert about a long TTL."""
LONG_TTL_THRESHOLD_S = 300
"""The longest TTL, in seconds, that raises no alert."""


def long_ttl(name: str, policy: Policy, ttl: int, provider_ttl_min: int) -> ConfigWarning | None:
    """Describe the long TTL of a name's address records, or return None if it needs no alert.

    ``ttl`` is the TTL in DNS. A TTL that a write is about to lower is not reported.
    """
    if ttl <= LONG_TTL_THRESHOLD_S or (not policy.keeps_ttl and ttl <= policy.ttl):
        return None
    impact_text = f"{name} has a TTL of {ttl} s, so a failover can take that long to reach clients"
    if ttl <= provider_ttl_min:
        message = f"{impact_text}; the provider allows no lower TTL"
        return ConfigWarning(LONG_TTL, message, f"to accept this, set ttl = {ttl} in its table")
    if not policy.keeps_ttl:
        return None
    next_step = (
        f"to lower it, set ttl = {max(Policy().ttl, provider_ttl_min)} in its table, or at the "
        "top of the configuration file for all names"
    )
    if provider_ttl_min <= 1:
        # A script or an unreviewed class cannot report the minimum of its service.
        next_step += "; if your DNS service has a higher minimum, use that"
    return ConfigWarning(LONG_TTL, impact_text, next_step)
