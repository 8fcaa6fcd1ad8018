"""Retry back-off after provider failures, and quarantine of the RRsets that a provider refuses."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from dnslb.decide.explanations import plural
from dnslb.model.current_time import Now
from dnslb.model.readiness import Blocker
from dnslb.model.records import AdvisedFailure, Change, Failure, RRsetKey

_BACKOFF_S = 0.5
BACKOFF_S_MAX = 45.0
"""The longest wait after a temporary failure; short, so failover resumes soon after an outage."""
REFUSED_S = 30.0
REFUSED_S_MAX = 300.0
"""The longest wait after a refusal, which needs an operator; ``dnslbctl sync`` retries at once."""


def exponential_wait_s(times: int, first_s: float, most_s: float) -> float:
    """Return the wait after ``times`` failures: ``first_s``, doubling up to ``most_s``."""
    return min(first_s * 2.0 ** min(times - 1, 20), most_s)


@dataclass(slots=True)
class RetryBackoff:
    """Exponential back-off for one repeated operation."""

    first_s: float
    most_s: float
    failures: int = 0
    until_mono: float = float("-inf")
    """The earliest time for the next attempt."""

    def record_failure(self, mono: float) -> None:
        self.failures += 1
        self.until_mono = mono + exponential_wait_s(self.failures, self.first_s, self.most_s)

    def reset(self) -> None:
        """Reset the back-off, after a success or when the cause may be gone."""
        self.failures, self.until_mono = 0, float("-inf")


def backoff_s(failures: int, failure: Failure) -> float:
    """Return the seconds until the next attempt: exponential with jitter, honouring Retry-After."""
    is_refusal = failure.kind == "refused"
    first, most = (REFUSED_S, REFUSED_S_MAX) if is_refusal else (_BACKOFF_S, BACKOFF_S_MAX)
    if is_refusal and failure.refused_s_max is not None:
        most = failure.refused_s_max
    waited = exponential_wait_s(failures, first, most) * (0.5 + failure.jitter / 2)
    return max(waited, failure.retry_after_s or 0.0)


@dataclass(frozen=True, slots=True)
class FailureStreak:
    """A run of consecutive failures, with the time of the first and the error of the last."""

    failures: int
    error: str
    since_wall: float
    last_wall: float
    is_refusal: bool = False
    """Whether the last failure was a refusal, which retrying alone will not fix."""
    silent_server: str = ""
    """The DNS server that did not respond the last time, if that was the cause."""
    next_step: str = ""
    """The next step that came with the last failure, if any."""


def add_failure(before: FailureStreak | None, failure: Failure, now: Now) -> FailureStreak:
    """Return the streak extended by one failure, or a new streak if ``before`` is None."""
    failures, since_wall = (
        (1, now.wall) if before is None else (before.failures + 1, before.since_wall)
    )
    return FailureStreak(
        failures,
        failure.sentence,
        since_wall,
        now.wall,
        failure.kind == "refused",
        failure.silent_server,
        failure.next_step if isinstance(failure, AdvisedFailure) else "",
    )


class _RefusedRRset(NamedTuple):
    trouble: FailureStreak
    not_before_mono: float


def _group_into_write_units(changes: Iterable[Change]) -> dict[RRsetKey, list[Change]]:
    """Group changes into the smallest units that can be written separately, normally RRsets.

    If an RRset is deleted, both RRsets of its name form one unit (with type ""), since the name may
    depend on the other one.
    """
    removed = {change.key.name for change in changes if change.after is None}
    units: dict[RRsetKey, list[Change]] = {}
    for change in changes:
        key = change.key
        units.setdefault(RRsetKey(key.name, "") if key.name in removed else key, []).append(change)
    return units


class RefusalQuarantine:
    """Isolates the RRsets that a provider refuses in one zone, so that other changes continue.

    A provider that refuses a plan does not say which change is at fault. First, A and AAAA records
    are sent separately: a server that accepts only one type must not block the withdrawal of the
    other. Then plans are halved until a single RRset is refused. That one is retried alone, with
    back-off.

    The search starts at once if the provider has accepted a write to this zone since the last
    search. Otherwise the cause is probably zone-wide, such as a wrong password, and the zone backs
    off first.

    RRsets that failed the readiness check need no search. They are still tried, since the check may
    be out of date, but alone and after all others. A refusal makes those with the same blocker
    wait, too, and no others.
    """

    def __init__(self) -> None:
        # Whether A and AAAA changes are sent separately.
        self._is_split = False
        self._has_accepted = False
        # The maximum number of RRsets per write while batches are being halved to find a refused
        # RRset; None at other times.
        self._batch_size_max: int | None = None
        self._refused: dict[RRsetKey, _RefusedRRset] = {}
        self._blockers: Mapping[RRsetKey, Blocker] = {}
        self._disproved_blockers: set[Blocker] = set()
        """The problems that the readiness check reported, but that a successful write has shown not
        to exist.

        The RRsets with such a problem are written normally.
        """
        self._blocked_until_mono: dict[Blocker, float] = {}

    def note_blockers(self, blockers: Mapping[RRsetKey, Blocker]) -> None:
        """Use a new result of the readiness check, which finds the RRsets that cannot be written.

        If an RRset that failed the previous check passes now, all refused RRsets are retried
        without further back-off.
        """
        if not self._blockers.keys() <= blockers.keys():
            self.retry()
        self._blockers = blockers
        if self._disproved_blockers:
            self._disproved_blockers.intersection_update(blockers.values())

    def is_explained_by_blocker(self, changes: Collection[Change], failure: Failure) -> bool:
        """Return whether a problem that the readiness check found earlier explains this failed
        write.

        If so, the failure does not count against the whole zone. This is needed because some
        refusals look like other failures. For example, Knot does not sign its refusal, so the
        write's outcome is reported as unknown.
        """
        return failure.kind in ("unknown", "temporary") and bool(self._blockers_of(changes))

    def _blockers_of(self, changes: Iterable[Change]) -> set[Blocker]:
        found = (self._blockers.get(change.key) for change in changes)
        return {one for one in found if one is not None and one not in self._disproved_blockers}

    def select(
        self, changes: Sequence[Change], now: Now, skipped: Collection[str] = ()
    ) -> list[Change]:
        """Return the changes to send now: those not quarantined, or else a single retry.

        Changes at the ``skipped`` names are not chosen, but keep their back-off.
        """
        units = _group_into_write_units(changes)
        self.retain_only(units)
        if skipped:
            units = {unit: some for unit, some in units.items() if unit.name not in skipped}
        blocked = {u for u in units if self._blockers_of(units[u])} if self._blockers else set()
        sound = sorted(unit for unit in units.keys() - blocked if unit not in self._refused)
        if self._is_split:
            rtype = min((unit.rtype for unit in sound), default="")
            sound = [unit for unit in sound if unit.rtype == rtype]
        if len(sound) < 2:
            self._batch_size_max = None
        if self._batch_size_max is not None:
            # While batches are being halved to find the RRset that the provider refuses, send
            # withdrawals first. If they were mixed with thousands of additions, the halving could
            # delay them by a dozen writes.
            sound = [u for u in sound if any(change.withdrawn for change in units[u])] or sound
        due = [u for u, refused in self._refused.items() if refused.not_before_mono <= now.mono]
        due = [unit for unit in due if unit in units]
        due += blocked - self._refused.keys()
        if waiting := {one for one, until in self._blocked_until_mono.items() if now.mono < until}:
            due = [unit for unit in due if waiting.isdisjoint(self._blockers_of(units[unit]))]
        chosen = sound[: self._batch_size_max] or sorted(due, key=self._last_tried)[:1]
        return [change for unit in chosen for change in units[unit]]

    def _last_tried(self, unit: RRsetKey) -> tuple[float, RRsetKey]:
        refused = self._refused.get(unit)
        return float("-inf") if refused is None else refused.trouble.last_wall, unit

    def record_refusal(self, changes: Collection[Change], failure: Failure, now: Now) -> bool:
        """Record a write that the provider refused, and return whether the zone may be written
        again at once.

        That is allowed if the RRset that caused the refusal is now identified, or if smaller
        batches are still being tried to identify it.
        """
        units = _group_into_write_units(changes)
        if len(units) != 1:
            if not self._is_split and len({unit.rtype for unit in units}) > 1:
                self._is_split, self._batch_size_max = True, None
                return True
            may_go_on = self._has_accepted or self._batch_size_max is not None
            self._has_accepted, self._batch_size_max = False, len(units) // 2
            return may_go_on
        self._batch_size_max = None
        (unit,) = units
        before = self._refused.get(unit)
        trouble = add_failure(before.trouble if before else None, failure, now)
        wait_s = backoff_s(trouble.failures, failure)
        self._refused[unit] = _RefusedRRset(trouble, now.mono + wait_s)
        self._blocked_until_mono |= dict.fromkeys(self._blockers_of(changes), now.mono + wait_s)
        if failure.refused_s_max is not None:
            # A retry of any one refused RRset shows whether the common cause is fixed. Give them
            # all the same retry time, so that they take turns.
            next_mono = now.mono + min(wait_s, REFUSED_S_MAX / len(self._refused))
            for one, refused in self._refused.items():
                self._refused[one] = refused._replace(not_before_mono=next_mono)
        return True

    def record_success(self, changes: Collection[Change]) -> None:
        """Record a successful write.

        If the write included an RRset that the provider had refused before, the other refused
        RRsets are retried at once.
        """
        self._has_accepted = True
        if self._blockers:
            # A test write does not modify the RRset, so its success does not disprove a problem
            # that the readiness check found.
            self._disproved_blockers |= self._blockers_of(c for c in changes if not c.renews)
        units = _group_into_write_units(changes)
        if self._refused.keys() & units.keys():
            self.retain_only(self._refused.keys() - units.keys())
            self.retry()

    def retain_only(self, units: Collection[RRsetKey]) -> None:
        """Forget all refusals except those of ``units``, the RRsets that still need a change."""
        if not units:
            self._is_split, self._blocked_until_mono = False, {}
        for unit in self._refused.keys() - set(units):
            del self._refused[unit]

    def retry(self) -> None:
        """End all back-off, because the cause of the refusals may be gone."""
        self._blocked_until_mono.clear()
        for unit, refused in self._refused.items():
            self._refused[unit] = refused._replace(not_before_mono=float("-inf"))

    def next_due(self, mono: float) -> float:
        """Return when the next quarantined RRset may be retried; infinity if none is waiting."""
        due = [refused.not_before_mono for refused in self._refused.values()]
        due += self._blocked_until_mono.values()
        return min((at for at in due if at > mono), default=float("inf"))

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(sorted({unit.name for unit in self._refused}))

    @property
    def explaining_blocker(self) -> Blocker | None:
        """The first refused RRset's blocker if the readiness check found one for each, or None."""
        if not self._refused or not self._refused.keys() <= self._blockers.keys():
            return None
        return self._blockers[min(self._refused)]

    @property
    def oldest_failure(self) -> FailureStreak | None:
        """The refusal that has lasted longest, or None if no RRset is refused.

        Its error text starts with the refused DNS name and the number of other refused names.
        """
        if not self._refused:
            return None
        unit = min(self._refused, key=lambda unit: (self._refused[unit].trouble.since_wall, unit))
        trouble = self._refused[unit].trouble
        more = len(self.names) - 1
        others = f" and {plural(more, 'other name')}" if more else ""
        return replace(trouble, error=f"{unit.name}{others}: {trouble.error}")
