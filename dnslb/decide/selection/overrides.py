"""Finds the overrides and pauses that apply to a load balancer, and remembers those that ended."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest

from dnslb.decide.health.addresses import BalancerHealth
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.result import DesiredAddresses
from dnslb.model.balancers.auto_checks.endpoints import port_check_of
from dnslb.model.balancers.auto_checks.kinds import is_website_check
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.site_names import site_selector
from dnslb.model.operator_commands import (
    ANY_SCOPE,
    Cordon,
    OperatorState,
    Override,
    Pause,
    covering_scopes,
)

type EndpointOverrides = Sequence[Override | None]
"""The override of each endpoint, by position; may be empty if there are none."""


def find_pause(
    pauses_by_scope: Mapping[str, Pause], zone: str | None, lb: str | None, provider: str
) -> Pause | None:
    """Return the pause with the widest scope that covers this zone and load balancer, or None."""
    if pauses_by_scope:
        for scope in covering_scopes(provider, zone, lb):
            if scope in pauses_by_scope:
                return pauses_by_scope[scope]
    return None


def find_override(
    operator_state: OperatorState, lb: str, endpoint: EndpointSpec
) -> Override | None:
    """Return the override that applies to an endpoint, or None.

    A drain or force-down whose check is gone applies to every endpoint with its address, and the
    strictest override wins. Any of these takes precedence over an override of the site, except as
    `Override.yields_to_site` says. Overrides of endpoints with an auto-detected check are stored
    under their address. The website check of a discovered port follows its port check's override.
    """
    override_by_key = operator_state.overrides
    override = override_by_key.get((lb, endpoint.id)) or override_by_key.get((lb, endpoint.address))
    if override is None and (monitor := endpoint.monitor).other_host and is_website_check(monitor):
        port_check = replace(endpoint, monitor=port_check_of(monitor, monitor.port))
        override = override_by_key.get((lb, port_check.id))
    if override is not None and override.kind == "force-up" and override.match == "nothing":
        override = None  # It is stored under the address, and was set for another check.
    for candidate in operator_state.by_address.get((lb, endpoint.address), ()):
        if candidate.match != "check" and (override is None or _outranks(candidate, override)):
            override = candidate
    if not endpoint.site:
        return override
    subject = site_selector(endpoint.site)
    site_override = override_by_key.get((lb, subject)) or override_by_key.get((ANY_SCOPE, subject))
    if override is None or (site_override and override.yields_to_site(site_override)):
        return site_override
    return override


def find_overrides(operator_state: OperatorState, lb: LoadBalancer) -> EndpointOverrides:
    """Return the override of each endpoint; nothing if no load balancer has one."""
    if not operator_state.overrides:
        return ()
    return [find_override(operator_state, lb.name, endpoint) for endpoint in lb.endpoints]


def with_cordons_of(
    peer_overrides: EndpointOverrides, name: str, overrides: EndpointOverrides
) -> EndpointOverrides:
    """Add to a name's overrides the cordons that drain the same endpoints of an equal name."""
    return [
        replace(peer, lb=name) if isinstance(peer, Cordon) else override
        for peer, override in zip_longest(peer_overrides, overrides)
    ]


def _outranks(orphan: Override, override: Override) -> bool:
    """Return whether a drain or force-down whose check is gone outranks ``override``."""
    if override.kind == "force-up":
        if orphan.yields_to_force_up:
            return False
        # A migrated state may still have a drain that a force-up of the new check has followed.
        # Such a drain is stale, and therefore "returned".
        return orphan.match != "returned" or orphan.created_wall > override.created_wall
    is_stricter = orphan.kind == "force-down" or override.has_last_resort > orphan.has_last_resort
    return override.kind == "drain" and is_stricter


def overridden_removed_addresses(health: BalancerHealth, context: EvaluationContext) -> set[str]:
    """Return the addresses in DNS that are no longer configured, and are drained or forced down."""
    overrides = context.operator.by_address
    if not overrides:
        return set()
    name = health.lb.name
    published_addresses = context.dns_addrs or ()
    return {a for a in published_addresses if (name, a) in overrides and a not in health.dampers}


def effective_override(overrides: EndpointOverrides) -> Override | None:
    """Return the override in effect for an address, given that of each of its endpoints.

    One endpoint that is forced down takes the whole address down. An address is forced up only when
    all of its endpoints are. Otherwise, one drained endpoint drains it.
    """
    override_kinds = [override.kind if override else None for override in overrides]
    for kind in ("force-down", "drain"):
        if kind in override_kinds:
            return overrides[override_kinds.index(kind)]
    return overrides[0] if override_kinds and None not in override_kinds else None


class OverrideHistory:
    """The active and recently ended override of each address, to name the cause of a DNS change.

    No decision depends on the ended overrides.
    """

    def __init__(self) -> None:
        self.active: dict[str, Override] = {}
        self.ended: dict[str, Override] = {}

    def update(
        self, health: BalancerHealth, overrides: EndpointOverrides, published_addrs: Sequence[str]
    ) -> None:
        """Record ``overrides``, which has the override of each endpoint or is empty.

        An override that has ended is remembered until DNS no longer reflects it, or until the
        agents' votes would have the same effect.
        """
        if not (self.active or self.ended or any(overrides)):
            return
        previous_by_address = self.ended | self.active
        self.active = {}
        self.ended = {}
        for addr in health.addresses:
            override = None
            if overrides:
                override = effective_override([overrides[p] for p in addr.positions])
            if override:
                self.active[addr.address] = override
            elif override := previous_by_address.get(addr.address):
                was_forced_up = override.kind == "force-up"
                is_up = addr.damper.state == "up"
                if was_forced_up == (addr.address in published_addrs) and was_forced_up != is_up:
                    self.ended[addr.address] = override

    def forget_standbys(self, healthy_addrs: frozenset[str], selection: DesiredAddresses) -> None:
        """Forget the ended overrides of healthy addresses that stay out of DNS anyway.

        The end of such an override is not the cause of a later failover to the address.
        """
        if not self.ended:
            return
        for address in healthy_addrs.difference(selection.addresses, selection.withheld_addresses):
            self.ended.pop(address, None)
