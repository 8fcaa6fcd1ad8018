"""Finds the overrides and pauses that apply to a load balancer, and remembers those that ended."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from dnslb.decide.health.addresses import BalancerHealth
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.balancers.site_names import to_subject
from dnslb.model.operator_commands import ANY_SCOPE, OperatorState, Override, Pause, covering_scopes

EndpointOverrides = Sequence[Override | None]
"""The override of each endpoint, by position; may be empty if there are none."""


def find_pause(
    pauses: Mapping[str, Pause], zone: str | None, lb: str | None, provider: str
) -> Pause | None:
    """Return the pause with the widest scope that covers this zone and load balancer, or None."""
    if pauses:
        for scope in covering_scopes(provider, zone, lb):
            if scope in pauses:
                return pauses[scope]
    return None


def find_override(operator: OperatorState, lb: str, endpoint: Endpoint) -> Override | None:
    """Return the override that applies to an endpoint, or None.

    An override of the endpoint itself takes precedence over one of its site. Overrides of endpoints
    with an auto-detected check are stored under their address.
    """
    overrides = operator.overrides
    own = overrides.get((lb, endpoint.id)) or overrides.get((lb, endpoint.address))
    if own is not None or not endpoint.site:
        return own
    site = to_subject(endpoint.site)
    return overrides.get((lb, site)) or overrides.get((ANY_SCOPE, site))


def effective_override(overrides: EndpointOverrides) -> Override | None:
    """Return the override in effect for an address, given that of each of its endpoints.

    One endpoint that is forced down takes the whole address down. An address is forced up only when
    all of its endpoints are. Otherwise, one drained endpoint drains it.
    """
    kinds = [override.kind if override else None for override in overrides]
    for kind in ("force-down", "drain"):
        if kind in kinds:
            return overrides[kinds.index(kind)]
    return overrides[0] if kinds and None not in kinds else None


class OverrideHistory:
    """The active and recently ended override of each address, to name the cause of a DNS change.

    No decision depends on the ended overrides.
    """

    def __init__(self) -> None:
        self.active: dict[str, Override] = {}
        self.ended: dict[str, Override] = {}

    def update(
        self, health: BalancerHealth, overrides: EndpointOverrides, published: Sequence[str]
    ) -> None:
        """Record ``overrides``, which has the override of each endpoint or is empty.

        An override that has ended is remembered until DNS no longer reflects it, or until the
        agents' votes would have the same effect.
        """
        if not (self.active or self.ended or any(overrides)):
            return
        earlier, self.active, self.ended = self.ended | self.active, {}, {}
        for one in health.addresses:
            if override := effective_override([overrides[p] for p in one.positions if overrides]):
                self.active[one.address] = override
            elif override := earlier.get(one.address):
                was_forced_up, is_up = override.kind == "force-up", one.damper.state == "up"
                if was_forced_up == (one.address in published) and was_forced_up != is_up:
                    self.ended[one.address] = override

    def forget_standbys(self, healthy: frozenset[str], desired: Collection[str]) -> None:
        """Forget the ended overrides of healthy addresses that stay out of DNS anyway.

        The end of such an override is not the cause of a later failover to the address.
        """
        for address in healthy.difference(desired) if self.ended else ():
            self.ended.pop(address, None)
