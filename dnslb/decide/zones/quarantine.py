"""Chooses a zone's next write: failovers first, and changes that have failed apart from the others.

A *unit* is the smallest change that can be written alone, normally one RRset's. Each pending unit
is in a *lane*, given by whether it belongs to a failover and by its `_RiskLevel`. A write takes
units from the first lane that has any due, so a failure never holds up a change that had no part in
it (`guard.md` 3.17, 3.18). Two kinds of back-off apply:

- A unit waits before it repeats an attempt that has failed.
- A lane waits after each failed write, until any write succeeds. The calls to a failing provider
  therefore do not grow with the number of names. Only the lanes that each change passes once are
  exempt.

A provider that refuses a batch does not say which change is at fault, so the batch is halved until
a unit is refused alone. Within a unit, `reduce_changes` does the same for addresses.

A failed withdrawal that is no longer planned only because health is unknown is *dormant*. It is not
retried or reported, and is sent at once when it is planned again. If that fails too, within
`DORMANT_S_MAX`, the zone's errors continue.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set as AbstractSet
from dataclasses import dataclass, field, replace
from enum import IntEnum
from sys import maxsize
from typing import NamedTuple

from dnslb.api.text import plural
from dnslb.decide.zones.failure_backoff import FailureStreak, backoff_s, extend_streak
from dnslb.decide.zones.partial_changes import IsEnough, reduce_changes
from dnslb.model.current_time import Now
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import Failure, RRsetChange, RRsetKey

_FAST_RETRIES_MAX = 2
"""How often a failed attempt is repeated within seconds, before the usual back-off applies."""
_SEARCH_STEPS = 5
"""The number of refused writes in a row after which a search pauses, and its pause doubles."""
OVERDUE_S = 30.0
"""After this wait, other changes join the failovers, so that flapping cannot starve them."""
DORMANT_S_MAX = 600.0
"""How long after its last failure a withdrawal may be dormant; longer than any back-off."""
type _ChangesByUnit = Mapping[RRsetKey, Sequence[RRsetChange]]
type _AttemptKey = frozenset[str]
"""The addresses that a write withdraws and adds in one unit, and "ttl" if it changes the TTL."""


class _RiskLevel(IntEnum):
    """The likelihood that a unit's next attempt fails."""

    NEW = 0
    DOUBTED = 1
    """Another attempt of the unit has failed, but this one is untried."""
    SEARCH = 2
    """It was part of a refused write, and may be the cause."""
    PROMPT = 3
    """It has failed, possibly by chance."""
    RETRY = 4
    BLOCKED = 5
    """The readiness check expects it to fail. It is still tried, alone: the check may be stale."""


class _Lane(NamedTuple):
    is_routine: bool
    risk: _RiskLevel
    blockers: frozenset[Blocker] = frozenset()

    @property
    def backs_off(self) -> bool:
        return self.risk >= (_RiskLevel.SEARCH if self.is_routine else _RiskLevel.RETRY)


class _LaneBackoff(NamedTuple):
    failure_count: int = 0
    until_mono: float = float("-inf")


@dataclass(slots=True)
class _FailedUnit:
    """A unit that was part of a failed write."""

    attempts: dict[_AttemptKey, int] = field(default_factory=dict)
    """How often each attempt has failed; 0 if it was only part of a larger refusal."""
    refusals: Counter[str] = field(default_factory=Counter)
    """For each address that is still to be added, the number of refused writes that had it.

    A lasting error of the unit alone counts too, so that its failover is tried without the address.
    """
    withdrawals: set[str] = field(default_factory=set)
    """The addresses that its failed writes were to withdraw."""
    is_refused: bool = False
    """Whether any failure points to the content of the write, and not to an outage."""
    allows_fast_retries: bool = True
    batch_max: int = maxsize
    """The most units in its next write."""
    failed_mono: float = float("-inf")
    not_before_mono: float = float("-inf")
    streak: FailureStreak | None = None
    """Its failures since it is known to be their cause; None until then."""

    def record_failure(self, changes: Sequence[RRsetChange], now: Now) -> None:
        """Record that ``changes`` were part of a failed write."""
        self.failed_mono = now.mono
        self.withdrawals.update(address for change in changes for address in change.withdrawals)

    def record_refusal(self, changes: Sequence[RRsetChange]) -> None:
        """Record that ``changes`` were part of a refused write."""
        self.is_refused = True
        self.attempts.setdefault(_attempt_key(changes), 0)
        self.refusals.update(address for change in changes for address in change.added)

    def back_off(self, attempt: _AttemptKey, lane: _Lane, failure: Failure, now: Now) -> None:
        """Count a failure of ``attempt``, and set when it may be repeated."""
        failure_count = self.attempts[attempt] = self.attempts.get(attempt, 0) + 1
        is_urgent = not (lane.is_routine or lane.blockers)
        self.allows_fast_retries = is_urgent or failure.kind != "refused"
        wait_s = backoff_s(failure_count, failure, _FAST_RETRIES_MAX if is_urgent else 0)
        # A first conflict only means that someone else changed the zone first.
        is_outdated = failure_count == 1 and failure.kind in ("conflict", "unmarked")
        self.not_before_mono = now.mono + (0.0 if is_outdated else wait_s)

    def retain_pending(self, pending_addrs: AbstractSet[str]) -> None:
        """Forget the addresses that no longer need a change."""
        parts = {attempt & pending_addrs: 0 for attempt in self.attempts if attempt & pending_addrs}
        self.attempts = parts | {key: n for key, n in self.attempts.items() if key <= pending_addrs}
        self.refusals = Counter({a: n for a, n in self.refusals.items() if a in pending_addrs})


def _attempt_key(changes: Sequence[RRsetChange]) -> _AttemptKey:
    ttl = ["ttl" for c in changes if c.before and c.after and c.before.ttl != c.after.ttl]
    return frozenset(ttl).union(*(change.withdrawals + change.added for change in changes))


def _group_into_write_units(changes: Collection[RRsetChange]) -> dict[RRsetKey, list[RRsetChange]]:
    """Group changes into the smallest units that can be written separately, normally RRsets.

    If an RRset is deleted, both RRsets of its name form one unit (with type ""), since the name may
    depend on the other one.
    """
    names = {change.key.name for change in changes if change.after is None}
    by_unit: dict[RRsetKey, list[RRsetChange]] = {}
    for change in changes:
        key = change.key
        by_unit.setdefault(RRsetKey(key.name, "") if key.name in names else key, []).append(change)
    return by_unit


class RefusalQuarantine:
    """The pending changes of one zone, and what is known about their failures."""

    def __init__(self) -> None:
        self.failover_names: AbstractSet[str] = frozenset()
        """The names whose pending change withdraws a failed or drained address."""
        self._units: _ChangesByUnit = {}
        self._pending_since_mono: dict[RRsetKey, float] = {}
        self._suspects: dict[RRsetKey, _FailedUnit] = {}
        self._dormant: dict[RRsetKey, _FailedUnit] = {}
        self._backoffs: dict[_Lane, _LaneBackoff] = {}
        self._blockers_by_key: Mapping[RRsetKey, Blocker] = {}
        self._disproved_blockers: set[Blocker] = set()
        """The problems that the readiness check reported, but that a successful write has shown not
        to exist.

        The RRsets with such a problem are written normally.
        """

    def set_pending(
        self,
        changes: Sequence[RRsetChange],
        failovers: AbstractSet[str],
        now: Now,
        undecided_addresses: Callable[[str], Iterable[str]] = lambda _: (),
    ) -> None:
        """Replace the pending changes, and forget the failures of those that are no longer due.

        ``undecided_addresses`` returns a name's addresses that stay only for lack of health states.
        """
        # A change that becomes a failover queues behind the failovers that are already waiting.
        new = failovers - self.failover_names
        starts = {unit: ts for unit, ts in self._pending_since_mono.items() if unit.name not in new}
        self._units = _group_into_write_units(changes)
        self.failover_names = failovers
        self._pending_since_mono = {unit: starts.get(unit, now.mono) for unit in self._units}
        failed_units = self._dormant | self._suspects
        self._suspects = {u: suspect for u, suspect in self._suspects.items() if u in self._units}
        self._dormant = {}
        for unit, suspect in failed_units.items():
            if unit in self._suspects or now.mono >= suspect.failed_mono + DORMANT_S_MAX:
                continue
            planned = (a for change in self._units.get(unit, ()) for a in change.withdrawals)
            if not suspect.withdrawals.isdisjoint((*planned, *undecided_addresses(unit.name))):
                self._dormant[unit] = suspect
        for unit, suspect in self._suspects.items():
            suspect.retain_pending(_attempt_key(self._units[unit]))

    def clear(self) -> None:
        """Forget all pending changes and failures."""
        self._units = {}
        self._pending_since_mono = {}
        self._suspects = {}
        self._dormant = {}
        self._backoffs = {}

    @property
    def dormant_names(self) -> set[str]:
        """The names with a failed withdrawal that may become due again."""
        return {unit.name for unit in self._dormant}

    @property
    def dormant_until_mono(self) -> float:
        """The next expiry of a dormant withdrawal; infinite if there is none."""
        failure_times = (suspect.failed_mono for suspect in self._dormant.values())
        return min(failure_times, default=float("inf")) + DORMANT_S_MAX

    def note_blockers(self, blockers_by_key: Mapping[RRsetKey, Blocker]) -> None:
        """Use a new result of the readiness check, which finds the RRsets that cannot be written.

        If an RRset that failed the previous check passes now, all back-off ends.
        """
        if not self._blockers_by_key.keys() <= blockers_by_key.keys():
            self.end_backoff()
        self._blockers_by_key = blockers_by_key
        if self._disproved_blockers:
            self._disproved_blockers.intersection_update(blockers_by_key.values())

    def _blockers_of(self, changes: Iterable[RRsetChange]) -> frozenset[Blocker]:
        blockers = (self._blockers_by_key.get(change.key) for change in changes)
        return frozenset(filter(None, blockers)) - self._disproved_blockers

    def is_blocked(self, changes: Iterable[RRsetChange]) -> bool:
        """Return whether the readiness check expects one of these real changes to fail."""
        return bool(self._blockers_of(change for change in changes if not change.is_renewal))

    # ------------------------------------------------------------------------- the next write

    def select_changes(
        self, now: Now, is_enough: IsEnough, batch_max: int, skipped_names: Collection[str] = ()
    ) -> list[RRsetChange]:
        """Return the changes to send now, most urgent first, leaving out ``skipped_names``.

        ``batch_max`` is the provider's; overdue changes add a tenth of it to a failover.
        """
        lanes: dict[_Lane, dict[RRsetKey, Sequence[RRsetChange]]] = {}
        for unit, unit_changes in self._units.items():
            suspect = self._suspects.get(unit)
            changes_to_try = unit_changes
            is_failover = unit.name in self.failover_names
            if suspect and (suspect.is_refused or (suspect.refusals and is_failover)):
                changes_to_try = reduce_changes(unit_changes, suspect.refusals, is_enough)
            lane = self._lane_of(unit, changes_to_try)
            is_repeat = suspect is not None and suspect.attempts.get(_attempt_key(changes_to_try))
            due_mono = suspect.not_before_mono if suspect and is_repeat else now.mono
            due_mono = max(due_mono, self._backoffs.get(lane, _LaneBackoff()).until_mono)
            if due_mono <= now.mono and unit.name not in skipped_names:
                lanes.setdefault(lane, {})[unit] = changes_to_try
        if not lanes:
            return []
        lane = min(lanes, key=lambda candidate: (candidate.is_routine, candidate.risk))
        batch = self._next_batch(lane, lanes[lane])
        # Overdue changes join only a first attempt, because they may be what makes it fail.
        is_new_failover = lane == _Lane(False, _RiskLevel.NEW)
        if is_new_failover and (routine_units := lanes.get(_Lane(True, _RiskLevel.NEW))):
            # Take the last ones, which a routine write in flight is least likely to be writing.
            starts = self._pending_since_mono
            overdue_units = [unit for unit in routine_units if now.mono - starts[unit] >= OVERDUE_S]
            batch += [routine_units[unit] for unit in overdue_units[-max(1, batch_max // 10) :]]
        return [change for changes in batch for change in changes]

    def _lane_of(self, unit: RRsetKey, changes: Sequence[RRsetChange]) -> _Lane:
        is_routine = unit.name not in self.failover_names
        suspect = self._suspects.get(unit)
        if self._blockers_by_key and (blockers := self._blockers_of(changes)):
            return _Lane(is_routine, _RiskLevel.BLOCKED, blockers)
        if suspect is None:
            return _Lane(is_routine, _RiskLevel.NEW)
        attempt = _attempt_key(changes)
        if failure_count := suspect.attempts.get(attempt):
            is_fast_retry = suspect.allows_fast_retries and failure_count <= _FAST_RETRIES_MAX
            return _Lane(is_routine, _RiskLevel.PROMPT if is_fast_retry else _RiskLevel.RETRY)
        is_untried = attempt not in suspect.attempts and attempt.isdisjoint(suspect.refusals)
        return _Lane(is_routine, _RiskLevel.DOUBTED if is_untried else _RiskLevel.SEARCH)

    def _next_batch(self, lane: _Lane, units: _ChangesByUnit) -> list[Sequence[RRsetChange]]:
        """Return the first units of a lane, as many as may be written together."""

        def batch_max(unit: RRsetKey) -> int:
            if lane.risk is _RiskLevel.BLOCKED:
                return 1
            return self._suspects[unit].batch_max if lane.risk >= _RiskLevel.SEARCH else maxsize

        def sort_key(unit: RRsetKey) -> tuple[object, ...]:
            failed_mono = self._suspects.get(unit, _FailedUnit()).failed_mono if lane.risk else 0.0
            # Halving first separates new RRsets from existing ones, and AAAA from A records.
            tiebreak = (units[unit][0].before is None, unit.rtype, unit.name)
            if lane.risk >= _RiskLevel.RETRY:
                return failed_mono, tiebreak
            if lane.risk >= _RiskLevel.SEARCH:
                return -batch_max(unit), -failed_mono, tiebreak
            only_adds = not any(change.withdrawals for change in units[unit])
            return only_adds and lane.is_routine, self._pending_since_mono[unit], unit

        sorted_units = sorted(units, key=sort_key)
        batch_size = batch_max(sorted_units[0])
        return [units[unit] for unit in sorted_units if batch_max(unit) == batch_size][:batch_size]

    # ------------------------------------------------------------------------------- results

    def record_failure(self, changes: Collection[RRsetChange], failure: Failure, now: Now) -> bool:
        """Record a failed write of ``changes``, and return whether the zone may be failing."""
        by_unit = _group_into_write_units(changes)
        is_refused = self._is_refusal(changes, failure)
        is_search = is_refused and len(by_unit) > 1 and not failure.is_isolated
        lane_by_unit = {unit: self._lane_of(unit, subset) for unit, subset in by_unit.items()}
        failure_count = max(self._pause(lane, failure, now) for lane in set(lane_by_unit.values()))
        for unit, subset in by_unit.items():
            lane = lane_by_unit[unit]
            suspect = self._suspects.setdefault(unit, _FailedUnit())
            self._dormant.pop(unit, None)
            suspect.record_failure(subset, now)
            if is_refused:
                suspect.record_refusal(subset)
            elif lane.risk is _RiskLevel.RETRY and len(by_unit) == 1:
                suspect.refusals.update(address for change in subset for address in change.added)
            # A lasting error of any kind may also be caused by a single unit.
            if (is_refused or lane.risk is _RiskLevel.RETRY) and not failure.is_isolated:
                suspect.batch_max = (len(by_unit) + 1) // 2
            if is_search:
                continue
            if is_refused or (suspect.streak and len(by_unit) == 1):
                suspect.streak = extend_streak(suspect.streak, failure, now)
            suspect.back_off(_attempt_key(subset), lane, failure, now)
        return failure_count >= _SEARCH_STEPS if is_search else not self.are_failures_explained

    def _is_refusal(self, changes: Collection[RRsetChange], failure: Failure) -> bool:
        """Return whether a failure concerns these changes rather than the zone.

        Some refusals look like other failures. For example, Knot does not sign its refusal, so the
        outcome is unknown. Such a failure counts as a refusal if the readiness check explains it.
        """
        is_explained = failure.kind in ("unknown", "temporary") and self._blockers_of(changes)
        return failure.kind == "refused" or failure.is_isolated or bool(is_explained)

    def _pause(self, lane: _Lane, failure: Failure, now: Now) -> int:
        """Make a lane back off, unless it does already; return its number of failed writes."""
        backoff = self._backoffs.get(lane, _LaneBackoff())
        if not lane.backs_off or now.mono < backoff.until_mono:
            return backoff.failure_count
        failure_count = backoff.failure_count + 1
        steps = failure_count // _SEARCH_STEPS if lane.risk is _RiskLevel.SEARCH else failure_count
        # The units of a lane take turns, so only a shared blocker justifies a refusal's long wait.
        wait_s = backoff_s(steps, failure if lane.blockers else replace(failure, kind="temporary"))
        wait_s = min(wait_s, failure.refused_s_max or wait_s) if steps else 0.0
        self._backoffs[lane] = _LaneBackoff(failure_count, now.mono + wait_s)
        return failure_count

    def record_success(self, changes: Collection[RRsetChange]) -> None:
        """Record a successful write, which shows that the zone does not fail as a whole.

        If the same attempt had been refused before, the other refused ones are retried at once.
        """
        if self._blockers_by_key:
            # A test write does not modify the RRset, so its success does not disprove a problem
            # that the readiness check found.
            self._disproved_blockers |= self._blockers_of(c for c in changes if not c.is_renewal)
        self._backoffs = {lane: pause for lane, pause in self._backoffs.items() if lane.blockers}
        self._suspects = {unit: entry for unit, entry in self._suspects.items() if entry.is_refused}
        self._dormant = {unit: entry for unit, entry in self._dormant.items() if entry.is_refused}
        is_fixed = False
        for unit, subset in _group_into_write_units(changes).items():
            self._pending_since_mono.pop(unit, None)
            if (suspect := self._suspects.get(unit)) is not None:
                is_fixed |= bool(suspect.attempts.pop(_attempt_key(subset), 0))
                suspect.retain_pending(frozenset().union(*suspect.attempts) - _attempt_key(subset))
                if not suspect.attempts:
                    del self._suspects[unit]
        if is_fixed:
            self.end_backoff()

    def end_backoff(self) -> None:
        """End all back-off, because the cause of the failures may be gone."""
        self._backoffs.clear()
        for suspect in self._suspects.values():
            suspect.not_before_mono = float("-inf")

    def next_due_mono(self, mono: float) -> float:
        """Return when the next back-off ends; infinity if there is none."""
        due_times = [suspect.not_before_mono for suspect in self._suspects.values()]
        due_times += (backoff.until_mono for backoff in self._backoffs.values())
        return min((due_mono for due_mono in due_times if due_mono > mono), default=float("inf"))

    # ------------------------------------------------------------------------ for the status

    @property
    def _streaks_by_unit(self) -> dict[RRsetKey, FailureStreak]:
        return {unit: suspect.streak for unit, suspect in self._suspects.items() if suspect.streak}

    @property
    def are_failures_explained(self) -> bool:
        """Whether every failed unit is known to be the cause of its own failure."""
        return all(suspect.streak for suspect in self._suspects.values())

    @property
    def refused_names(self) -> tuple[str, ...]:
        """The names that the provider refuses."""
        return tuple(sorted({unit.name for unit in self._streaks_by_unit}))

    @property
    def refused_addresses(self) -> dict[str, frozenset[str]]:
        """Return, by name, the addresses whose withdrawal or addition was refused."""
        addrs_by_name: dict[str, frozenset[str]] = {}
        for unit in self._streaks_by_unit:
            ip_sets = (attempt for attempt, count in self._suspects[unit].attempts.items() if count)
            addrs_by_name[unit.name] = addrs_by_name.get(unit.name, frozenset()).union(*ip_sets)
        return addrs_by_name

    @property
    def explaining_blocker(self) -> Blocker | None:
        """The first refused RRset's blocker if the readiness check found one for each, or None."""
        refused_units = self._streaks_by_unit.keys()
        is_explained = refused_units and refused_units <= self._blockers_by_key.keys()
        return self._blockers_by_key[min(refused_units)] if is_explained else None

    @property
    def oldest_failure(self) -> FailureStreak | None:
        """The refusal that has lasted longest, or None if no RRset is refused.

        Its error text starts with the refused DNS name and the number of other refused names.
        """
        if not (streaks := self._streaks_by_unit):
            return None
        unit = min(streaks, key=lambda unit: (streaks[unit].since_wall, unit))
        other_count = len(self.refused_names) - 1
        suffix = f" and {plural(other_count, 'other name')}" if other_count else ""
        return replace(streaks[unit], error=f"{unit.name}{suffix}: {streaks[unit].error}")
