"""Isolates the changes that a provider refuses, so that the zone's other changes continue."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from sys import maxsize
from typing import NamedTuple

from dnslb.api.text import plural
from dnslb.decide.zones.failure_backoff import REFUSED_S_MAX, FailureStreak, add_failure, backoff_s
from dnslb.decide.zones.partial_changes import IsEnough, reduce_changes
from dnslb.model.current_time import Now
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import Change, Failure, RRsetKey

WITHDRAWAL_PROMPT_RETRIES = 2
"""How often a refused withdrawal is retried within seconds, before the usual back-off applies."""
_Units = Mapping[RRsetKey, Sequence[Change]]
_Attempt = frozenset[str]
"""The addresses that one write withdraws and adds."""


class _RefusedRRset(NamedTuple):
    streak: FailureStreak
    not_before_mono: float
    attempts: Counter[_Attempt]
    """How often each form of the change was refused when it was sent alone."""


def _attempt(changes: Iterable[Change]) -> _Attempt:
    return frozenset(one for change in changes for one in (*change.withdrawn, *change.added))


def _withdraws(changes: Iterable[Change]) -> bool:
    return any(change.withdrawn for change in changes)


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

    A provider that refuses a plan does not say which change is at fault, so plans are halved until
    a single RRset is refused. That one is retried alone, in parts (`reduce_changes`), and with
    back-off.

    After a refusal, withdrawals go first and alone, and their search never backs off. A withdrawal
    therefore waits only once it has been refused by itself.

    For other changes, A and AAAA records are first sent separately. The halving starts at once if
    the provider has accepted a write to this zone since the last search. Otherwise the cause is
    probably zone-wide, such as a wrong password, and these changes back off first.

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
        self._back_off_until_mono = float("-inf")
        self._withdrawal_batch_max: dict[RRsetKey, int] = {}
        """For each withdrawal that was part of a refused write, the size of its next batch."""
        self._address_refusals = Counter[str]()
        """For each address that is still to be added, the number of refused writes that had it."""
        self._reduced: set[RRsetKey] = set()
        """The RRsets of whose change only a part was last selected."""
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

    def is_refusal(self, changes: Collection[Change], failure: Failure) -> bool:
        """Return whether a failed write was refused, and so does not count against the whole zone.

        Some refusals look like other failures. For example, Knot does not sign its refusal, so the
        write's outcome is reported as unknown. Such a failure counts as a refusal if a problem that
        the readiness check found explains it.
        """
        is_unclear = failure.kind in ("unknown", "temporary")
        return failure.kind == "refused" or (is_unclear and bool(self._blockers_of(changes)))

    def _blockers_of(self, changes: Iterable[Change]) -> set[Blocker]:
        found = (self._blockers.get(change.key) for change in changes)
        return {one for one in found if one is not None and one not in self._disproved_blockers}

    def select(
        self,
        changes: Sequence[Change],
        now: Now,
        is_enough: IsEnough,
        skipped: Collection[str] = (),
    ) -> list[Change]:
        """Return the changes to send now: those not quarantined, or else a single retry.

        Changes at the ``skipped`` names are not chosen, but keep their back-off.
        """
        whole = _group_into_write_units(changes)
        self.retain_only(whole)
        units = self._reduce_suspects(whole, is_enough)
        units = {unit: some for unit, some in units.items() if unit.name not in skipped}
        blocked = {u for u in units if self._blockers_of(units[u])} if self._blockers else set()
        chosen = self._urgent_withdrawals(units, blocked, now)
        if not chosen and not self.is_backing_off(now):
            chosen = self._next_batch(units, blocked) or self._next_retry(units, blocked, now)
        self._reduced -= set(chosen)
        self._reduced |= {unit for unit in chosen if units[unit] != whole[unit]}
        return [change for unit in chosen for change in units[unit]]

    def _reduce_suspects(self, whole: _Units, is_enough: IsEnough) -> _Units:
        """Reduce each change that was part of a refused write to the part to try next."""
        if self._address_refusals:
            pending = {one for some in whole.values() for change in some for one in change.added}
            self._address_refusals = Counter({a: self._address_refusals[a] for a in pending})
        units = dict(whole)
        for unit in self._refused.keys() | self._withdrawal_batch_max.keys():
            units[unit] = reduce_changes(whole[unit], self._address_refusals, is_enough)
        return units

    def _urgent_withdrawals(
        self, units: _Units, blocked: Collection[RRsetKey], now: Now
    ) -> list[RRsetKey]:
        """Return the withdrawals to send ahead of all other changes, if a write was refused.

        Those that no refusal has cast doubt on go first, and are not mixed with the others.
        """
        if not (self._refused or self._withdrawal_batch_max or self._is_searching):
            return []
        ranks = {
            unit: (unit in self._refused, -self._withdrawal_batch_max.get(unit, maxsize))
            for unit, some in units.items()
            if unit not in blocked and self._is_urgent(unit, some, now)
        }
        best = min(ranks.values(), default=(False, 0))
        # Sort by type, so that halving separates A from AAAA records first.
        return sorted((u for u in ranks if ranks[u] == best), key=lambda u: u[::-1])[: -best[1]]

    def _is_urgent(self, unit: RRsetKey, changes: Sequence[Change], now: Now) -> bool:
        """Return whether ``changes`` are a withdrawal that is new, or due for a prompt retry."""
        if not _withdraws(changes):
            return False
        refused = self._refused.get(unit)
        if refused is None or not (times := refused.attempts[_attempt(changes)]):
            return True
        return times <= WITHDRAWAL_PROMPT_RETRIES and refused.not_before_mono <= now.mono

    @property
    def _is_searching(self) -> bool:
        return self._is_split or self._batch_size_max is not None

    def _next_batch(self, units: _Units, blocked: Collection[RRsetKey]) -> list[RRsetKey]:
        """Return the RRsets that are not quarantined, or as many as the search allows."""
        eligible = sorted(
            unit for unit in units if unit not in blocked and unit not in self._refused
        )
        if self._is_split:
            rtype = min((unit.rtype for unit in eligible), default="")
            eligible = [unit for unit in eligible if unit.rtype == rtype]
        if len(eligible) < 2:
            self._batch_size_max = None
        return eligible[: self._batch_size_max]

    def _next_retry(self, units: _Units, blocked: set[RRsetKey], now: Now) -> list[RRsetKey]:
        """Return the quarantined RRset that has waited longest, if one is due."""
        due = [u for u, refused in self._refused.items() if refused.not_before_mono <= now.mono]
        due = [unit for unit in due if unit in units]
        due += blocked - self._refused.keys()
        if waiting := {one for one, until in self._blocked_until_mono.items() if now.mono < until}:
            due = [unit for unit in due if waiting.isdisjoint(self._blockers_of(units[unit]))]
        return sorted(due, key=self._last_tried)[:1]

    def back_off(self, until_mono: float) -> None:
        """Send nothing but withdrawals until ``until_mono``."""
        self._back_off_until_mono = until_mono

    def is_backing_off(self, now: Now) -> bool:
        return now.mono < self._back_off_until_mono

    def _last_tried(self, unit: RRsetKey) -> tuple[float, RRsetKey]:
        refused = self._refused.get(unit)
        return float("-inf") if refused is None else refused.streak.last_wall, unit

    def record_refusal(self, changes: Collection[Change], failure: Failure, now: Now) -> bool:
        """Record a write that the provider refused, and return whether the zone may be written
        again at once.

        That is allowed if the RRset that caused the refusal is now identified, or if smaller
        batches are still being tried to identify it.
        """
        units = _group_into_write_units(changes)
        self._address_refusals.update({one for change in changes for one in change.added})
        withdrawals = [unit for unit, some in units.items() if _withdraws(some)]
        self._withdrawal_batch_max |= dict.fromkeys(withdrawals, (len(units) + 1) // 2)
        if len(units) != 1:
            if withdrawals:
                return True
            if not self._is_split and len({unit.rtype for unit in units}) > 1:
                self._is_split, self._batch_size_max = True, None
                return True
            may_continue = self._has_accepted or self._batch_size_max is not None
            self._has_accepted, self._batch_size_max = False, len(units) // 2
            return may_continue
        if not withdrawals:
            self._batch_size_max = None
        self._quarantine(*units.popitem(), failure, now)
        return True

    def _quarantine(
        self, unit: RRsetKey, changes: Sequence[Change], failure: Failure, now: Now
    ) -> None:
        """Make an RRset wait, because the provider refused a write of that RRset alone."""
        before = self._refused.get(unit)
        streak = add_failure(before.streak if before else None, failure, now)
        attempts = before.attempts if before else Counter()
        attempts[_attempt(changes)] += 1
        wait_s, is_prompt = backoff_s(streak.failures, failure), False
        if _withdraws(changes) and not self._blockers_of(changes):
            times = attempts[_attempt(changes)]
            wait_s = backoff_s(times, failure, WITHDRAWAL_PROMPT_RETRIES)
            is_prompt = times <= WITHDRAWAL_PROMPT_RETRIES
        self._refused[unit] = _RefusedRRset(streak, now.mono + wait_s, attempts)
        self._blocked_until_mono |= dict.fromkeys(self._blockers_of(changes), now.mono + wait_s)
        if failure.refused_s_max is not None and not is_prompt:
            # A retry of any one refused RRset shows whether the common cause is fixed. Give them
            # all the same retry time, so that they take turns.
            next_mono = now.mono + min(wait_s, REFUSED_S_MAX / len(self._refused))
            for one, refused in self._refused.items():
                self._refused[one] = refused._replace(not_before_mono=next_mono)

    def is_blocked(self, changes: Iterable[Change]) -> bool:
        """Return whether the readiness check expects one of these real changes to fail."""
        return bool(self._blockers_of(change for change in changes if not change.renews))

    def record_success(self, changes: Collection[Change]) -> None:
        """Record a successful write.

        If the write completed a change that the provider had refused before, the other refused
        RRsets are retried at once. If it was only a part, the rest of that change is.
        """
        self._has_accepted, self._back_off_until_mono = True, float("-inf")
        if self._blockers:
            # A test write does not modify the RRset, so its success does not disprove a problem
            # that the readiness check found.
            self._disproved_blockers |= self._blockers_of(c for c in changes if not c.renews)
        units = _group_into_write_units(changes)
        for unit in units:
            self._withdrawal_batch_max.pop(unit, None)
            if (refused := self._refused.get(unit)) is not None:
                self._refused[unit] = _RefusedRRset(refused.streak, float("-inf"), Counter())
        if completed := self._refused.keys() & (units.keys() - self._reduced):
            self._refused = {u: one for u, one in self._refused.items() if u not in completed}
            self._is_split &= bool(self._refused)
            self._address_refusals.clear()
            self.retry()

    def retain_only(self, units: Collection[RRsetKey]) -> None:
        """Forget all refusals except those of ``units``, the RRsets that still need a change."""
        if not units:
            self._is_split, self._blocked_until_mono = False, {}
            self._back_off_until_mono = float("-inf")
            self._address_refusals.clear()
        for known in (self._refused, self._withdrawal_batch_max):
            for unit in known.keys() - set(units):
                del known[unit]
        self._reduced.intersection_update(units)

    def retry(self) -> None:
        """End all back-off, because the cause of the refusals may be gone."""
        self._blocked_until_mono.clear()
        self._back_off_until_mono = float("-inf")
        for unit, refused in self._refused.items():
            self._refused[unit] = refused._replace(not_before_mono=float("-inf"))

    def next_due(self, mono: float) -> float:
        """Return when the next quarantined RRset may be retried; infinity if none is waiting."""
        due = [refused.not_before_mono for refused in self._refused.values()]
        due += (*self._blocked_until_mono.values(), self._back_off_until_mono)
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
        unit = min(self._refused, key=lambda unit: (self._refused[unit].streak.since_wall, unit))
        streak = self._refused[unit].streak
        more = len(self.names) - 1
        others = f" and {plural(more, 'other name')}" if more else ""
        return replace(streak, error=f"{unit.name}{others}: {streak.error}")
