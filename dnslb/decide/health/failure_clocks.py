"""Keeps one clock for each failed address of each name (`guard.md` 4.15).

`down-after`, the watchdog and the alerts all read these clocks. A clock belongs to the address, so
it outlives checks, load balancer objects and leases:

| the agents' majority             | effect                                     |
|----------------------------------|--------------------------------------------|
| down, as the votes were cast     | the clock starts, unless it is running     |
| down, and confirmed by anchors   | the time also counts towards `down-after`  |
| unknown                          | `down-after` pauses                        |
| up                               | the clock is deleted                       |
| none, as the address is unlisted | the clock is deleted after ten minutes     |

A failure that is only remembered, from the stored state or from before its name was removed, counts
again with a majority against the address, or after `FIRST_CHECKS_S` without any majority.

An address whose withdrawal is still stored (`votes.md` 4.9) has completed `down-after`. For any
other address that is not in DNS, a new process starts `down-after` again.

Before a name's check is detected, not every failure counts; see `counted_states`.
During a rollout, some checks of an address cannot get a majority; see `states_for_clocks`.

The "down for" in the status also comes from these clocks. Stalls and the wait for the anchors pause
`down-after` as unknown health does, but none of the three pauses the watchdog.

The lease holder stores the clocks, so a restart renews no deadline. A stored clock can raise an
alert by itself, but never causes a withdrawal. A majority of up votes deletes it only if they come
after the failure began. Time in which no instance ran does not count, and nor does a step of the
wall clock (`stepped_timers.py`).
"""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from dnslb.decide.health.recoveries import Recoveries
from dnslb.decide.health.votes import VoteTally
from dnslb.model.balancers.auto_checks.results import detection_result
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import without_schedule
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.model.state.stored_failures import FAILURE_EXPIRY_S, StoredFailure
from dnslb.model.votes.health import DOWN, UNKNOWN, UP

FIRST_CHECKS_S = 5.0
"""How long unknown health is normal for new checks, whatever is remembered about an address."""
_NO_FAILURES: Mapping[str, FailureClock] = {}

type Interruption = Literal["unknown", "anchors", "stall", "restart"]
"""Why some of a failure's time has not counted towards `down-after`."""


@dataclass(slots=True)
class FailureClock:
    """The duration of one address's failure in one name."""

    since_mono: float
    """When a majority first voted the address down."""
    since_wall: float
    confirmed_mono: float | None = None
    """Since when the failure counts in this process; None while it is only remembered."""
    is_copy: bool = False
    """Whether this process knows the failure only from the stored state, and ends it with that."""
    expires_mono: float = math.inf
    """When the clock is deleted, if the address has no checks."""
    counted_s: float = 0.0
    """The time that counted towards `down-after` before ``counting_mono``."""
    counting_mono: float | None = None
    """Since when time counts towards `down-after`, moved forward by stalls; None while paused."""
    counting_wall: float = 0.0
    interruptions: frozenset[Interruption] = frozenset()
    origin: StoredFailure | None = None
    """The stored row from which this process took over the failure."""
    failed_checks: set[Monitor] = field(default_factory=set)
    """The checks that this process has seen fail by a majority."""

    @property
    def is_continued(self) -> bool:
        """Whether the failure began before this process, or this listing of its name, saw it."""
        return self.confirmed_mono is None or self.since_mono < self.confirmed_mono

    def unchecked_s(self, now_mono: float) -> float | None:
        """Return for how long the address has had no checks; None if it has some."""
        if self.expires_mono == math.inf:
            return None
        return FAILURE_EXPIRY_S - (self.expires_mono - now_mono)

    def down_s(self, now_mono: float) -> float:
        """Return the time that has counted towards `down-after`."""
        if self.counting_mono is None:
            return self.counted_s
        return self.counted_s + now_mono - self.counting_mono

    def due_mono(self, down_after_s: float) -> float:
        """Return when the address will have been down that long; infinite while paused."""
        if self.counting_mono is None:
            return math.inf
        return self.counting_mono + down_after_s - self.counted_s

    def due_wall(self, down_after_s: float) -> float:
        """Return `due_mono` for display."""
        return self.counting_wall + down_after_s - self.counted_s

    def stored_due_mono(self, down_after_s: float) -> float:
        """Return from when the withdrawal was due according to ``origin``; else infinity."""
        if (row := self.origin) is None:
            return math.inf
        if row.late_s is not None:
            return self.since_mono + row.age_s - row.late_s
        return self.since_mono + down_after_s if row.down_s < down_after_s else math.inf

    def resume(self, now: Now) -> None:
        if self.counting_mono is None:
            self.counting_mono = now.mono
            self.counting_wall = now.wall

    def pause(self, cause: Interruption, now: Now) -> None:
        self.interruptions |= {cause}
        self.counted_s = self.down_s(now.mono)
        self.counting_mono = None


class FailureClocks:
    """The clocks of all names. Every member keeps them, with or without the lease."""

    def __init__(self) -> None:
        self._by_name: dict[str, dict[str, FailureClock]] = {}
        # By name and address, from when each remembered failure counts without a majority.
        self._grace_ends_by_name: dict[str, dict[str, float]] = {}
        # The sum of all stalls, and how much of it the clocks of each name exclude already.
        self._stalled_s = 0.0
        self._applied_stalled_s_by_name: dict[str, float] = {}
        # No clock counts from a later time than this.
        self._counting_mono_max = -math.inf
        self.recoveries = Recoveries()
        self.revision = 0
        """Incremented when a failure begins to count, or ends, although no vote has changed."""

    @property
    def names(self) -> Collection[str]:
        """The names that may have clocks."""
        return self._by_name.keys()

    def of(self, name: str) -> Mapping[str, FailureClock]:
        """Return the clocks of a name, by address."""
        if name not in self._by_name:
            return _NO_FAILURES
        self._apply_stalls(name)
        return self._by_name[name]

    def last_seen_down(self, name: str) -> set[str]:
        """Return a name's addresses whose last majority, in whichever process, was against them."""
        return {*self.of(name), *self._grace_ends_by_name.get(name, ())}

    def observe(
        self,
        lb: LoadBalancer,
        cast_states: Sequence[int],
        confirmed_states: Sequence[int],
        stored: Mapping[str, StoredFailure],
        now: Now,
    ) -> float:
        """Advance a name's clocks, and return when to do so again even if no vote changes.

        The states cover the name's endpoints, and then the removed ones. ``stored`` is what an
        earlier process or another member knew, by address.
        """
        endpoints = (*lb.endpoints, *lb.removed)
        cast = address_states(endpoints, cast_states)
        self.recoveries.observe(lb.name, cast, stored, now)
        grace_ends = self._grace_ends_by_name.pop(lb.name, {})
        if not (DOWN in cast_states or stored or lb.name in self._by_name):
            return math.inf
        clocks = self._by_name.setdefault(lb.name, {})
        self._apply_stalls(lb.name)
        for address, old_clock in list(clocks.items()):
            if now.mono >= old_clock.expires_mono or (old_clock.is_copy and address not in stored):
                del clocks[address]
                self.revision += 1
        if stored:
            stored = self._current_rows(lb.name, stored, now)
        is_confirmed = confirmed_states == cast_states
        confirmed = cast if is_confirmed else address_states(endpoints, confirmed_states)
        for address, state in cast.items():
            if state == UP:
                clocks.pop(address, None)
            elif state == DOWN:
                grace_ends.pop(address, None)
                _confirm(clocks, address, stored.get(address), now).is_copy = False
            if address in clocks and confirmed[address] == DOWN:
                self._resume(clocks[address], now)
            elif address in clocks:
                clocks[address].pause("anchors" if state == DOWN else "unknown", now)
        _note_failed_checks(clocks, endpoints, cast_states)
        due_mono = self._count_remembered(lb.name, cast, stored, grace_ends, now)
        if not clocks:
            self._forget(lb.name)
        for clock in clocks.values():
            due_mono = min(due_mono, clock.expires_mono)
        return due_mono

    def _resume(self, clock: FailureClock, now: Now) -> None:
        if clock.counting_mono is None:
            clock.resume(now)
            self._counting_mono_max = max(self._counting_mono_max, now.mono)

    def _current_rows(
        self, name: str, stored: Mapping[str, StoredFailure], now: Now
    ) -> dict[str, StoredFailure]:
        """Return the stored failures of a name that have neither expired nor recovered."""
        return {
            address: row
            for address, row in stored.items()
            # A row's expiry ends no failure that counts already; only a lack of checks does.
            if address in self._by_name[name] or not row.is_expired(now)
            if not self.recoveries.has_recovered(name, address, row, now)
        }

    def _count_remembered(
        self,
        name: str,
        cast: Mapping[str, int],
        stored: Mapping[str, StoredFailure],
        old_grace_ends: Mapping[str, float],
        now: Now,
    ) -> float:
        """Let the remembered failures count whose grace has ended; return when the next ends."""
        clocks = self._by_name[name]
        grace_ends = {}
        for address in sorted({*stored, *clocks}):
            if address in clocks and clocks[address].confirmed_mono is not None:
                if address in old_grace_ends:  # Removing the name again grants no further grace.
                    grace_ends[address] = old_grace_ends[address]
                continue
            grace_ends[address] = old_grace_ends.get(address, now.mono + FIRST_CHECKS_S)
            if now.mono < grace_ends[address]:
                continue
            is_copy = address not in clocks
            clock = _confirm(clocks, address, stored.get(address), now)
            clock.is_copy |= is_copy
            if is_copy and address not in cast:
                clock.expires_mono = now.mono + stored[address].remaining_s(now)
            self.revision += 1
        if not grace_ends:
            return math.inf
        self._grace_ends_by_name[name] = grace_ends
        return min((mono for mono in grace_ends.values() if mono > now.mono), default=math.inf)

    def configure(self, lbs_by_name: Mapping[str, LoadBalancer], now: Now) -> Iterator[None]:
        """Pause the clocks of the addresses that have no checks, and delete the expired ones."""
        for name, clocks in list(self._by_name.items()):
            self._apply_stalls(name)
            lb = lbs_by_name.get(name)
            checked = {e.address for e in (*lb.endpoints, *lb.removed)} if lb else set()
            for address, clock in list(clocks.items()):
                if now.mono >= clock.expires_mono:
                    del clocks[address]
                elif address in checked:
                    clock.expires_mono = math.inf
                elif clock.expires_mono == math.inf:
                    clock.pause("unknown", now)
                    clock.expires_mono = now.mono + FAILURE_EXPIRY_S
                if lb is None:
                    clock.confirmed_mono = None
            if not clocks:
                self._forget(name)
            yield
        self.recoveries.retain_only(lbs_by_name)
        self._grace_ends_by_name = {
            name: ends
            for name, ends in self._grace_ends_by_name.items()
            if name in lbs_by_name or abs(now.mono - min(ends.values())) < FAILURE_EXPIRY_S
        }

    def discount_stall(self, stalled_s: float, now: Now) -> None:
        """Exclude a stall of the event loop from `down-after`.

        A process that is short of CPU stalls several times a second, so a name's clocks catch up
        only when they are used, unless the stall could move one of them into the future.
        """
        self._stalled_s += stalled_s
        self._counting_mono_max += stalled_s
        if self._counting_mono_max > now.mono:
            self._counting_mono_max = now.mono
            for name in self._by_name:
                self._apply_stalls(name)

    def _apply_stalls(self, name: str) -> None:
        """Exclude the stalls from a name's clocks that have occurred since they were last used."""
        stalled_s = self._stalled_s - self._applied_stalled_s_by_name.get(name, 0.0)
        if not stalled_s:
            return
        self._applied_stalled_s_by_name[name] = self._stalled_s
        for clock in self._by_name[name].values():
            if clock.counting_mono is not None:
                clock.counting_mono = min(self._counting_mono_max, clock.counting_mono + stalled_s)
                clock.interruptions |= {"stall"}

    def _forget(self, name: str) -> None:
        del self._by_name[name]
        self._applied_stalled_s_by_name.pop(name, None)


def _confirm(
    clocks: dict[str, FailureClock], address: str, stored: StoredFailure | None, now: Now
) -> FailureClock:
    """Let an address's failure count from now on, unless it does already, and return its clock."""
    if address not in clocks:
        clocks[address] = _start_clock(stored, now)
    clock = clocks[address]
    if clock.confirmed_mono is None:
        clock.confirmed_mono = now.mono
    return clock


def _note_failed_checks(
    clocks: Mapping[str, FailureClock], endpoints: Sequence[EndpointSpec], states: Sequence[int]
) -> None:
    for endpoint, state in zip(endpoints, states, strict=True):
        if state == DOWN and endpoint.address in clocks:
            clocks[endpoint.address].failed_checks.add(endpoint.monitor)


def _start_clock(stored: StoredFailure | None, now: Now) -> FailureClock:
    if stored is None:
        return FailureClock(now.mono, now.wall)
    age_s = stored.age_s + stored.elapsed_s(now)
    return FailureClock(
        now.mono - age_s,
        now.wall - age_s,
        counted_s=stored.down_s,
        interruptions=frozenset({"restart"}),
        origin=stored,
    )


def failing_since(clocks: Mapping[str, FailureClock]) -> dict[str, float]:
    """Return the wall-clock time of each failure that a majority still confirms."""
    return {a: clock.since_wall for a, clock in clocks.items() if clock.counting_mono is not None}


def counted_states(lb: LoadBalancer, indexes: Sequence[int], votes: VoteTally) -> bytes:
    """Return the states of a name's endpoints, and then of the removed ones.

    A healthy server may serve only https or only http, and may return 403 or 404. Until the check
    is detected, its failures count as unknown while detection may still accept it.
    """
    states = bytes([votes.states[index] for index in indexes])
    if DOWN not in states or not lb.auto_checks.is_detecting:
        return states
    checks = list(zip((*lb.endpoints, *lb.removed), indexes, states, strict=True))
    detection_checks = frozenset(lb.auto_checks.checks)
    acceptable_addrs = {
        endpoint.address
        for endpoint, index, _ in checks
        if endpoint in detection_checks and may_be_accepted(endpoint, index, votes)
    }
    excused = {check for check in detection_checks if check.address in acceptable_addrs}
    return bytes(UNKNOWN if state == DOWN and e in excused else state for e, _, state in checks)


def may_be_accepted(detection_check: EndpointSpec, index: int, votes: VoteTally) -> bool:
    """Return whether a detection check lacks a failure, or has one that detection may accept."""
    if votes.states[index] != DOWN:
        return True
    reason = votes.details.down_reason(index)
    return reason is not None and detection_result(detection_check, reason).is_working


def states_for_clocks(
    lb: LoadBalancer, indexes: Sequence[int], votes: VoteTally, clocks: Mapping[str, FailureClock]
) -> bytes:
    """Return the states of a name's endpoints, and then the removed ones, for `observe`.

    Once a majority passes every check that has failed, the address's other checks count as up if
    they pass for the few agents that have them. Otherwise no failure could end during a rollout.
    """
    states = counted_states(lb, indexes, votes)
    if not clocks or UNKNOWN not in states:
        return states
    checks = list(zip((*lb.endpoints, *lb.removed), indexes, states, strict=True))
    up_checks = {without_schedule(endpoint.monitor) for endpoint, _, state in checks if state == UP}
    recovered_addrs = {
        address
        for address, clock in clocks.items()
        # A stored failure does not say which checks have failed.
        if clock.origin is None and up_checks.issuperset(map(without_schedule, clock.failed_checks))
    }
    return bytes(
        UP if endpoint.address in recovered_addrs and votes.is_passing(index) else state
        for endpoint, index, state in checks
    )


def address_states(endpoints: Sequence[EndpointSpec], states: Sequence[int]) -> dict[str, int]:
    """Return the majority's vote on each address, given that on each of ``endpoints``.

    An address is up if all checks of one priority pass, and down if a check of each one fails.
    """
    by_role: dict[tuple[str, int], int] = {}
    for endpoint, state in zip(endpoints, states, strict=True):
        role = (endpoint.address, endpoint.priority)
        if state == DOWN or by_role.get(role, UP) == UP:
            by_role[role] = state
    by_address: dict[str, int] = {}
    for (address, _), state in by_role.items():
        if state == UP or by_address.get(address, DOWN) == DOWN:
            by_address[address] = state
    return by_address
