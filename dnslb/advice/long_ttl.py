"""Detects a long TTL that the provider imposes, which delays every failover."""

from dnslb.advice.config_warnings import ConfigWarning
from dnslb.api.alert_kinds import Kind
from dnslb.model.balancers.loadbalancer import Policy

LONG_TTL = Kind.LONG_TTL
"""The kind of the alert about a long TTL."""
LONG_TTL_THRESHOLD_S = 300
"""The longest TTL, in seconds, that raises no alert."""


def long_ttl(name: str, policy: Policy, ttl: int, provider_ttl_min: int) -> ConfigWarning | None:
    """Describe the long TTL of a name's address records, or return None if it needs no alert.

    ``ttl`` is the TTL in DNS. A TTL that is configured, or that dnslb can lower, is not reported.
    """
    if not max(LONG_TTL_THRESHOLD_S, policy.ttl) < ttl <= provider_ttl_min:
        return None
    message = (
        f"{name} has a TTL of {ttl} s, so a failover can take that long to reach clients; the "
        "provider allows no lower TTL"
    )
    return ConfigWarning(LONG_TTL, message, f"to accept this, set ttl = {ttl} in its table")
