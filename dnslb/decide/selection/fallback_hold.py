"""Keeps the fallback out of DNS while only the agents' network may have failed (`votes.md` 4.19).

The fallback is published at once if the address that failed last has responded, even with an error
or a refusal. Otherwise its own port checks first get time for a new result. It is then held while
the agents are *cut off*: those checks get no response, and neither does any address of the name.

When the network returns, the fallback responds before the endpoints have recovered, so the hold
lasts until their checks have had time to pass.

A fallback that is already in DNS stays. Without a majority on its checks, it is published as
configured. With anchors it has no checks, because the anchors already discount such votes.
"""

import math
from collections.abc import Sequence

from dnslb.decide.health.addresses import BalancerHealth, MonitoredAddress
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.inputs import AddressCandidate, FallbackHold
from dnslb.model.balancers.auto_checks import is_port_check
from dnslb.model.balancers.fallback_checks import INTERVAL_S, TIMEOUT_S
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.votes.health import DOWN, UP

_REPORT_TRANSIT_S = 1.0
RECHECK_S = INTERVAL_S + TIMEOUT_S + _REPORT_TRANSIT_S
"""How long the fallback's checks can take to show a failure."""
_RECOVERY_S_MIN = 10.0
_DRAIN_POLL_S = 2.0
"""How often to look at another name's drain, whose end causes no evaluation of this name."""


class FallbackTimer:
    """Times the hold of one name's fallback. Every member does this, and stores nothing."""

    def __init__(self) -> None:
        self._hold: FallbackHold | None = None
        # When the hold ends unless the agents are cut off; infinite while there is no such time.
        self._due_mono = math.inf

    def update(
        self,
        candidates: Sequence[AddressCandidate],
        health: BalancerHealth,
        context: EvaluationContext,
    ) -> FallbackHold | None:
        """Return why the fallback must not be added to DNS now, or None if it may be."""
        if any(c.state == "healthy" for c in candidates):
            # Only the A record can get the fallback, and IPv6 shows nothing about IPv4.
            candidates = [c for c in candidates if c.is_ipv4]
        if self._is_in_doubt(candidates, health, context):
            self._advance(candidates, health, context)
        else:
            self._hold, self._due_mono = None, math.inf
        return self._hold

    def _is_in_doubt(
        self,
        candidates: Sequence[AddressCandidate],
        health: BalancerHealth,
        context: EvaluationContext,
    ) -> bool:
        """Return whether a failure without a response could add the fallback to DNS."""
        failed = [c for c in candidates if c.state == "unhealthy" and not c.inferred_failure]
        has_ipv4 = any(c.is_ipv4 for c in candidates)
        if not failed or any(c.is_serving and c.is_ipv4 == has_ipv4 for c in candidates):
            return False
        only_fallback = set(health.lb.policy.fallback).difference(health.dampers)
        if not only_fallback.isdisjoint(context.dns_addrs or ()):
            return False
        (last,) = _entries(health, [max(failed, key=lambda c: c.last_healthy_mono)])
        return not any(context.votes.was_rejected(health.indexes[p]) for p in last.positions)

    def _advance(
        self,
        candidates: Sequence[AddressCandidate],
        health: BalancerHealth,
        context: EvaluationContext,
    ) -> None:
        now_mono = context.now.mono
        if _is_cut_off(candidates, health, context):
            self._hold, self._due_mono = "unreachable", math.inf
            return
        if self._hold == "unreachable":
            self._hold, self._due_mono = "recovering", now_mono + _recovery_s(health.lb)
        elif self._due_mono == math.inf:
            self._hold, self._due_mono = "checking", now_mono + RECHECK_S
        context.schedule_evaluation(self._due_mono)
        awaits_up_after = self._hold == "recovering" and any(
            health.dampers[c.address].state == "up" for c in candidates if not c.is_excluded
        )
        if now_mono >= self._due_mono and not awaits_up_after:
            self._hold = None


def _is_cut_off(
    candidates: Sequence[AddressCandidate], health: BalancerHealth, context: EvaluationContext
) -> bool:
    votes = context.votes
    monitors = votes.details.monitors.monitors
    rtypes = {rtype_of(c.address) for c in candidates}
    indexes = [i for i in context.fallback_indexes if rtype_of(monitors[i].host) in rtypes]
    if DOWN not in (votes.states[index] for index in indexes):
        return False
    if any(_gets_response(votes, index) for index in indexes):
        return False
    return not any(_is_reachable(a, health, votes) for a in _entries(health, candidates))


def _is_reachable(entry: MonitoredAddress, health: BalancerHealth, votes: VoteTally) -> bool:
    """Judge an address by its port checks, if it has any, since a page's result may be older."""
    ports = [p for p in entry.positions if is_port_check(health.lb.endpoints[p].monitor)]
    return all(_gets_response(votes, health.indexes[p]) for p in ports or entry.positions)


def _gets_response(votes: VoteTally, index: int) -> bool:
    return votes.states[index] == UP or votes.was_rejected(index)


def _entries(
    health: BalancerHealth, candidates: Sequence[AddressCandidate]
) -> list[MonitoredAddress]:
    addresses = {c.address for c in candidates}
    return [entry for entry in health.addresses if entry.address in addresses]


def _recovery_s(lb: LoadBalancer) -> float:
    """Return how long the checks of working endpoints can take to pass again."""
    monitors = (endpoint.monitor for endpoint in lb.endpoints)
    return max(_RECOVERY_S_MIN, *(m.timeout_s + m.rise * m.interval_s for m in monitors))


def drained_fallback(lb: LoadBalancer, context: EvaluationContext) -> tuple[str, ...]:
    """Return the fallback addresses that must not enter DNS, because their server may be stopped.

    They are drained or forced down in this name, or by a command that covers the whole server.
    """
    operator = context.operator
    servers = dict(lb.server_names)
    addresses = tuple(
        address
        for address in lb.policy.fallback
        if (lb.name, address) in operator.by_address
        or not operator.drained_hosts.isdisjoint((address, servers.get(address)))
        if address not in (context.dns_addrs or ())
    )
    if addresses:
        context.schedule_evaluation(context.now.mono + _DRAIN_POLL_S)
    return addresses
