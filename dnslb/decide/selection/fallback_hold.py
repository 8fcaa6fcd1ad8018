"""Keeps the fallback out of DNS while only the agents' network may have failed (`votes.md` 4.19).

The fallback is published at once if the address that failed last has responded, even with an error.
Otherwise its own port checks first get time for a new result. It is then held while the agents are
*cut off*: those checks get no response, and neither does any address of the name. Once one of
those checks has passed, a refused connection counts as no response, because the agents' own
firewall may have begun to refuse it. So it does in a process that starts during the outage, and
finds those checks refused too.

A check that already got no response while the name was working shows nothing, because a firewall
may hide the fallback from the agents. A process that starts during the outage cannot know that.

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
from dnslb.model.balancers.auto_checks.kinds import is_port_check
from dnslb.model.balancers.fallback_checks import INTERVAL_S, TIMEOUT_S
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP

_REPORT_TRANSIT_S = 1.0
RECHECK_S = INTERVAL_S + TIMEOUT_S + _REPORT_TRANSIT_S
"""How long the fallback's checks can take to show a failure."""
_REFUSAL_RECHECK_S = INTERVAL_S + _REPORT_TRANSIT_S
"""How long they can take to show a refusal, which needs no timeout."""
_RECOVERY_S_MIN = 10.0
_DRAIN_POLL_S = 2.0
"""How often to look at another name's drain, whose end causes no evaluation of this name."""


class FallbackTimer:
    """Times the hold of one name's fallback. Every member does this, and stores nothing."""

    def __init__(self) -> None:
        self._hold: FallbackHold | None = None
        # When the hold ends unless the agents are cut off; infinite while there is no such time.
        self._due_mono = math.inf
        # Since when each check of the fallback has been down without a response.
        self._silent_since_mono: dict[Monitor, float] = {}
        # Whether a refused connection counts as no response.
        self._doubts_refusals = False

    def memory(self) -> tuple[object, ...]:
        return self._hold, self._due_mono, self._doubts_refusals, *self._silent_since_mono.items()

    def update(
        self,
        candidates: Sequence[AddressCandidate],
        health: BalancerHealth,
        context: EvaluationContext,
    ) -> FallbackHold | None:
        """Return why the fallback must not be added to DNS now, or None if it may be."""
        if _passes(context) or _starts_with_refusals(candidates, context):
            self._doubts_refusals = True
        self._track_silence(context)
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
        failed = _failed(candidates)
        has_ipv4 = any(c.is_ipv4 for c in candidates)
        if not failed or any(c.is_serving and c.is_ipv4 == has_ipv4 for c in candidates):
            return False
        only_fallback = set(health.lb.policy.fallback).difference(health.dampers)
        if not only_fallback.isdisjoint(context.dns_addrs or ()):
            return False
        return not any(self._has_error(context.votes, i) for i in _last_checks(failed, health))

    def _advance(
        self,
        candidates: Sequence[AddressCandidate],
        health: BalancerHealth,
        context: EvaluationContext,
    ) -> None:
        now_mono = context.now.mono
        if self._is_cut_off(candidates, health, context):
            self._hold, self._due_mono = "unreachable", math.inf
            return
        if self._hold == "unreachable":
            self._hold, self._due_mono = "recovering", now_mono + _recovery_s(health.lb)
        elif self._due_mono == math.inf:
            recheck_s = _recheck_s(candidates, health, context)
            self._hold, self._due_mono = "checking", now_mono + recheck_s
        context.schedule_evaluation(self._due_mono)
        awaits_up_after = self._hold == "recovering" and any(
            health.dampers[c.address].state == "up" for c in candidates if not c.is_excluded
        )
        if now_mono >= self._due_mono and not awaits_up_after:
            self._hold = None

    def _track_silence(self, context: EvaluationContext) -> None:
        votes = context.votes
        earlier, self._silent_since_mono = self._silent_since_mono, {}
        for index in context.fallback_indexes:
            check = votes.details.monitors.monitors[index]
            is_silent = votes.states[index] == DOWN or check in earlier
            if is_silent and not self._gets_response(votes, index):
                self._silent_since_mono[check] = earlier.get(check, context.now.mono)

    def _is_cut_off(
        self,
        candidates: Sequence[AddressCandidate],
        health: BalancerHealth,
        context: EvaluationContext,
    ) -> bool:
        votes = context.votes
        rtypes = {rtype_of(c.address) for c in candidates}
        checks = {votes.details.monitors.monitors[i]: i for i in context.fallback_indexes}
        checks = {check: i for check, i in checks.items() if rtype_of(check.host) in rtypes}
        if any(self._gets_response(votes, index) for index in checks.values()):
            return False
        worked_mono = max(c.last_healthy_mono for c in candidates) - _withdrawal_s(health)
        silent_since = (self._silent_since_mono.get(check, -math.inf) for check in checks)
        if not any(worked_mono < since_mono for since_mono in silent_since):
            return False
        return not any(self._is_reachable(a, health, votes) for a in _entries(health, candidates))

    def _is_reachable(
        self, entry: MonitoredAddress, health: BalancerHealth, votes: VoteTally
    ) -> bool:
        """Judge an address by its port checks, if any, since a page's result may be older."""
        ports = [p for p in entry.positions if is_port_check(health.lb.endpoints[p].monitor)]
        return all(self._gets_response(votes, health.indexes[p]) for p in ports or entry.positions)

    def _gets_response(self, votes: VoteTally, index: int) -> bool:
        return votes.states[index] == UP or self._has_error(votes, index)

    def _has_error(self, votes: VoteTally, index: int) -> bool:
        """Return whether a check is down because of a response that counts as the server's."""
        is_doubted = self._doubts_refusals and _is_refused(votes, index)
        return votes.was_rejected(index) and not is_doubted


def _recheck_s(
    candidates: Sequence[AddressCandidate], health: BalancerHealth, context: EvaluationContext
) -> float:
    """Return how long to wait for the fallback's checks to fail as the last address has."""
    votes = context.votes
    if not any(_is_refused(votes, i) for i in _last_checks(_failed(candidates), health)):
        return RECHECK_S
    return _REFUSAL_RECHECK_S if _passes(context) else 0.0


def _passes(context: EvaluationContext) -> bool:
    return any(context.votes.states[index] == UP for index in context.fallback_indexes)


def _starts_with_refusals(
    candidates: Sequence[AddressCandidate], context: EvaluationContext
) -> bool:
    """Return whether the fallback refuses connections in an outage that began before startup."""
    if not _failed(candidates) or any(c.last_healthy_mono > -math.inf for c in candidates):
        return False
    return any(_is_refused(context.votes, index) for index in context.fallback_indexes)


def _is_refused(votes: VoteTally, index: int) -> bool:
    reason = votes.details.down_reason(index) if votes.states[index] == DOWN else None
    return reason is not None and reason.kind == "refused" and not reason.redirected_to


def _failed(candidates: Sequence[AddressCandidate]) -> list[AddressCandidate]:
    return [c for c in candidates if c.state == "unhealthy" and not c.inferred_failure]


def _last_checks(failed: Sequence[AddressCandidate], health: BalancerHealth) -> list[int]:
    """Return the indexes of the checks of the address that failed last."""
    (last,) = _entries(health, [max(failed, key=lambda c: c.last_healthy_mono)])
    return [health.indexes[position] for position in last.positions]


def _entries(
    health: BalancerHealth, candidates: Sequence[AddressCandidate]
) -> list[MonitoredAddress]:
    addresses = {c.address for c in candidates}
    return [entry for entry in health.addresses if entry.address in addresses]


def _withdrawal_s(health: BalancerHealth) -> float:
    """Return how long the name can stay healthy after the agents have lost their network."""
    check_s = [
        e.monitor.fall * (e.monitor.interval_s + e.monitor.timeout_s) for e in health.lb.endpoints
    ]
    address_s = (min(check_s[p] for p in entry.positions) for entry in health.addresses)
    return max(address_s) + health.lb.policy.down_after_s + RECHECK_S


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
