"""Detects a long TTL that dnslb cannot lower, which delays every failover."""

from dnslb.advice.config_warnings import ConfigWarning
from dnslb.api.alert_kinds import Kind
from dnslb.model.balancers.loadbalancer import Policy

LONG_TTL = Kind.LONG_TTL
"""The kind of the alert about a long TTL."""
LONG_TTL_THRESHOLD_S = 300
"""The longest TTL, in seconds, that raises no alert."""


def long_ttl(
    name: str,
    policy: Policy,
    ttl: int,
    provider_ttl_min: int,
    *,
    deletes_first: bool = False,
    is_refused: bool = False,
) -> ConfigWarning | None:
    """Describe the long TTL of a name's address records, or return None if it needs no alert.

    ``ttl`` is the TTL in DNS. A TTL that is configured, or that dnslb can lower, is not reported.
    See `Capabilities.deletes_first`; ``is_refused`` is whether the default TTL was refused.
    """
    if ttl <= max(LONG_TTL_THRESHOLD_S, policy.ttl):
        return None
    impact = f"{name} has a TTL of {ttl} s, so a failover can take that long to reach clients"
    if ttl <= provider_ttl_min:
        message = f"{impact}; the provider allows no lower TTL"
        return ConfigWarning(LONG_TTL, message, f"to accept this, set ttl = {ttl} in its table")
    if not (policy.keeps_ttl and (deletes_first or is_refused)):
        return None
    cause = "the provider refused to lower it"
    if deletes_first:
        cause = "dnslb keeps it, because the provider may delete the records to change them"
    next_step = "set ttl to the lowest value that your DNS service accepts"
    return ConfigWarning(LONG_TTL, f"{impact}; {cause}", next_step)
