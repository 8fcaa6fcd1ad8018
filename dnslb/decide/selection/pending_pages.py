"""The rules for a name whose infrequent page checks have no result yet (`checks.md` 6.8).

Agents limit the rate of a server's first website checks, which can therefore take minutes. The
health of an address is unknown meanwhile, with two differences: that raises no alert while the
checks are on schedule, and the address may replace a failed one. The wait excuses nothing if
clients get only addresses that are presumed down, and such a name pages after a minute.

A slow server takes longer, because an agent requests only a few of its pages at once. Its checks
count as on schedule while it keeps responding, for up to one interval: a regular check is then due.

An address may replace a failed one if it has passed before, is in DNS or a standby, and has no down
vote or remembered failure. That resolves no incident, and makes no drain safe.

Before the name's check is detected, the address must instead be presumed to work (`undetected.py`).
It then also returns to DNS if it has left with its server.
"""

import math
from collections.abc import Collection, Sequence

from dnslb.decide.health.addresses import NO_ADDRESSES, BalancerHealth, MonitoredAddress
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.inputs import AddressCandidate
from dnslb.model.balancers.auto_checks.endpoints import port_check_of
from dnslb.model.balancers.auto_checks.kinds import is_paced_url
from dnslb.model.balancers.auto_checks.rates import (
    FIRST_CHECKS_PER_S_MAX,
    first_checks_per_s,
    is_infrequent_page_check,
    needs_turns,
)
from dnslb.model.votes.health import UNKNOWN, UP

_SCHEDULE_FACTOR = 2.0
"""The fastest first checks may take this many times as long, as when agents restart in turn."""
_SLACK_S = 15.0
"""The time allowed for a slow page to respond, or for a detected check to be stored."""
_PROGRESS_S = 30.0
"""A server keeps responding if one of its pages has had its first response within this time."""


class PendingPages:
    """Tracks one name's wait for the first results of its infrequent page checks."""

    __slots__ = (
        "_overdue_mono",
        "_positions",
        "_returning",
        "_since_mono",
        "has_only_presumed_failures",
        "is_on_schedule",
        "lacks_website_results",
        "presumed_up",
    )

    def __init__(self) -> None:
        self.is_on_schedule = False
        """Whether some health is unknown, but only because of page checks that are not overdue."""
        self.has_only_presumed_failures = False
        """Whether all addresses in DNS are presumed down, and stay because no other is usable."""
        self.presumed_up = NO_ADDRESSES
        """The addresses of unknown health that may replace a failed one; none without a failure.

        They count as healthy for nothing else.
        """
        self.lacks_website_results = False
        """Whether any website check awaits its first results, even a frequent one."""
        # The positions of the pending checks in `LoadBalancer.endpoints`.
        self._positions: Collection[int] = ()
        # Those of ``presumed_up`` that have left DNS with their server, which has recovered.
        self._returning = NO_ADDRESSES
        self._since_mono = math.inf
        self._overdue_mono = math.inf

    @property
    def lacks_results(self) -> bool:
        return bool(self._positions)

    def memory(self) -> tuple[object, ...]:
        """Return the state on which the next `update` depends."""
        since_mono = self._since_mono if self._positions else None
        return self._positions, since_mono, self._overdue_mono, self.is_on_schedule

    def update(
        self,
        health: BalancerHealth,
        candidates: Sequence[AddressCandidate],
        context: EvaluationContext,
    ) -> None:
        unchecked = _unchecked_positions(health, context.votes)
        self.lacks_website_results = bool(unchecked)
        endpoints = health.lb.endpoints
        positions = tuple(p for p in unchecked if is_infrequent_page_check(endpoints[p].monitor))
        if not set(positions).issubset(self._positions):
            # Detection has added checks, or a server has recovered. Those get their own time.
            self._overdue_mono = math.inf
            self._since_mono = context.now.mono
        self._positions = positions
        self._update_schedule(health, context)
        self.has_only_presumed_failures = _has_only_presumed_failures(health, candidates)
        if self.has_only_presumed_failures:
            self.is_on_schedule = False
        self.presumed_up = self._returning = NO_ADDRESSES
        if health.presumed_working:
            self._returning = _find_returning(health, candidates, context)
            if self._returning or health.failed_with_server:
                addresses = health.presumed_working.intersection(_eligible_addresses(candidates))
                self.presumed_up = addresses | self._returning
        elif self._positions and context.failures:
            self.presumed_up = self._find_presumed_up(health, candidates, context)

    def with_alternatives(self, candidates: list[AddressCandidate]) -> list[AddressCandidate]:
        """Let the presumed addresses count as healthy if an address has to leave DNS or return."""
        if not self.presumed_up:
            return candidates
        if not (self._returning or any(c.is_in_dns and c.state == "unhealthy" for c in candidates)):
            return candidates
        return [
            c._replace(state="healthy", is_presumed_up=True) if c.address in self.presumed_up else c
            for c in candidates
        ]

    def _update_schedule(self, health: BalancerHealth, context: EvaluationContext) -> None:
        lb = health.lb
        wait_s = _SLACK_S
        if self._positions:
            interval_s = max(lb.endpoints[p].monitor.interval_s for p in self._positions)
            wait_s += _first_checks_s(interval_s)
        elif self._overdue_mono == math.inf or not lb.auto_checks.is_detecting:
            self._overdue_mono = math.inf
            self.is_on_schedule = False
            return
        self._overdue_mono = min(self._overdue_mono, context.now.mono + wait_s)
        if self._positions and self.is_on_schedule:
            self._overdue_mono = max(self._overdue_mono, self._progress_end_mono(health, context))
        context.schedule_evaluation(self._overdue_mono)
        has_other_cause = health.states.count(UNKNOWN) > len(self._positions)
        self.is_on_schedule = context.now.mono < self._overdue_mono and not has_other_cause

    def _progress_end_mono(self, health: BalancerHealth, context: EvaluationContext) -> float:
        """Return until when the responses to other names' first checks explain the wait."""
        monitors = [health.lb.endpoints[position].monitor for position in self._positions]
        response_times = context.first_response_mono_by_host
        responded_mono = min(response_times.get(monitor.host, -math.inf) for monitor in monitors)
        interval_s = max(monitor.interval_s for monitor in monitors)
        return min(responded_mono + _PROGRESS_S, self._since_mono + interval_s + _SLACK_S)

    def _find_presumed_up(
        self,
        health: BalancerHealth,
        candidates: Sequence[AddressCandidate],
        context: EvaluationContext,
    ) -> frozenset[str]:
        eligible = _eligible_addresses(candidates) - health.lb.auto_checks.never_passed
        return frozenset(
            entry.address
            for entry in health.addresses
            if entry.address in eligible
            if self._passes_other_checks(entry, health, context.votes)
            if not _has_remembered_failure(entry, health.lb.name, context)
        )

    def _passes_other_checks(
        self, entry: MonitoredAddress, health: BalancerHealth, votes: VoteTally
    ) -> bool:
        """Return whether only page checks lack a result, and no agent votes the address down."""
        other_states = [health.states[p] for p in entry.positions if p not in self._positions]
        if len(other_states) == len(entry.positions):
            return False
        # A URL's port check is no endpoint of the name.
        index_of = votes.details.monitors.index_of
        monitors = (health.lb.endpoints[p].monitor for p in entry.positions if p in self._positions)
        ports = (port_check_of(url, url.port) for url in filter(is_paced_url, monitors))
        other_states += [votes.states[index_of[port]] for port in ports]
        if set(other_states) != {UP}:
            return False
        if health.lb.lacks_role_check(entry.address, entry.priority):
            return False
        return not any(votes.downs[health.indexes[p]] for p in entry.positions)


def _has_only_presumed_failures(
    health: BalancerHealth, candidates: Sequence[AddressCandidate]
) -> bool:
    if not health.spared_addresses:
        return False
    published = {c.address for c in candidates if c.is_in_dns}
    return bool(published) and published <= health.spared_addresses


def _eligible_addresses(candidates: Sequence[AddressCandidate]) -> set[str]:
    """Return the addresses of unknown health that are in DNS, or are standbys.

    Stored failures expire, but only a standby is out of DNS without having failed.
    """
    published_priority = min((c.priority for c in candidates if c.is_in_dns), default=math.inf)
    unknown = (c for c in candidates if c.state == "unknown")
    return {c.address for c in unknown if c.is_in_dns or c.priority > published_priority}


def _find_returning(
    health: BalancerHealth, candidates: Sequence[AddressCandidate], context: EvaluationContext
) -> frozenset[str]:
    """Return the withdrawn addresses that are presumed to work again, and need not wait."""
    lb = health.lb
    if lb.policy.failback == "manual" or not lb.policy.returns_at_once:
        return NO_ADDRESSES
    addresses = frozenset(
        c.address
        for c in candidates
        if c.state == "unknown" and not c.is_in_dns and c.address in health.presumed_working
        if context.outages.was_withdrawn_for_failure((lb.name, c.address))
    )
    return addresses or NO_ADDRESSES


def _first_checks_s(interval_s: float) -> float:
    """Return how long the first checks of a server may take if its websites have that interval."""
    name_count_max = interval_s  # The regular checks are at most one per second.
    per_s = min(first_checks_per_s(name_count_max), FIRST_CHECKS_PER_S_MAX / _SCHEDULE_FACTOR)
    return name_count_max / per_s


def _unchecked_positions(health: BalancerHealth, votes: VoteTally) -> Collection[int]:
    if UNKNOWN not in health.states:
        return ()
    checks = enumerate(zip(health.lb.endpoints, health.indexes, strict=True))
    return tuple(
        position
        for position, (endpoint, index) in checks
        if needs_turns(endpoint.monitor) and votes.awaits_first_results(index)
    )


def _has_remembered_failure(entry: MonitoredAddress, name: str, context: EvaluationContext) -> bool:
    outages = context.outages
    return (
        entry.damper.settled == "unhealthy"
        or entry.address in context.last_seen_down
        or entry.address in outages.addresses_awaiting_failback(name)
        or outages.was_withdrawn_for_failure((name, entry.address))
        or outages.has_total_outage(name)
    )
