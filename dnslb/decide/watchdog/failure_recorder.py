"""Stores the timers behind the guarantee's alerts, so that a restart keeps them.

A normal failover is over before its clock would be stored, and so costs no extra commit. No DNS
write waits for these commits, and their failure is not an alert.

A row is renewed often while its alert is pending, so that the next process can tell the time that
was observed from the time during which no instance ran.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import islice

from dnslb.decide.events_and_actions import Commit
from dnslb.decide.health.failure_clocks import FIRST_CHECKS_S, FailureClock
from dnslb.decide.selection.balancer_set import BalancerSet
from dnslb.decide.state.store_client import CommitOwner, StoreClient
from dnslb.decide.watchdog.failover_watchdog import WatchdogReport
from dnslb.decide.watchdog.withdrawal_deadline import WithdrawalDeadline, allowed_delay_s
from dnslb.decide.writes.verification import PropagationTracker
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.facts import TIMER_TABLE_NAMES, Facts, diff_facts
from dnslb.model.state.stored_failures import (
    FAILURE_EXPIRY_S,
    STORE_INTERVAL_S,
    StoredFailure,
    StoredLag,
    StoredTimer,
    failure_key,
    split_failure_key,
)

ROWS_MAX = 250
"""Limits each table to 30 kB or so. One stored address is enough for a page after a restart."""
_LAG_ITEMS_MAX = 4
"""The most name servers, and the most addresses, in one `StoredLag`."""
_REFRESH_S = FAILURE_EXPIRY_S / 2
_RENEWAL_SHARE = 0.1
"""A timer is renewed after this share of its age, which is the most that downtime can add to it."""
_RETRY_DELAY_S = 8.0
_COMPARE_INTERVAL_S = 0.2

Deadlines = Mapping[str, Mapping[str, WithdrawalDeadline]]
"""The watchdog's deadlines, by name and address."""


class FailureRecorder:
    """Keeps the tables of timers in `Facts` up to date on the lease holder."""

    def __init__(
        self, store: StoreClient, balancers: BalancerSet, propagation: PropagationTracker
    ) -> None:
        self._store = store
        self._balancers = balancers
        self._propagation = propagation
        self.due_mono = math.inf
        """When to call `propose` again even if nothing changes."""
        self._not_before_mono = -math.inf
        self._proposed_mono = -math.inf
        self._inputs: tuple[Deadlines, Facts | None] = ({}, None)
        self._proposed = Facts()

    def propose(self, watchdog: WatchdogReport, now: Now) -> list[Commit]:
        """Return a commit of the rows that have changed, or [] if none is needed now."""
        deadlines = watchdog.deadlines
        if deadlines is not self._inputs[0] or self._store.facts is not self._inputs[1]:
            if self._has_stored_deadline_ended(self._inputs[0], deadlines):
                # The next process would take the row for proof that the address is still in DNS.
                self._not_before_mono = self._proposed_mono + _COMPARE_INTERVAL_S
            self._inputs = (deadlines, self._store.facts)
            has_timers = deadlines or watchdog.unknown_since or watchdog.disputed_since
            has_work = (
                has_timers
                or watchdog.published_failures
                or self._stored().tables_in_use
                or self._propagation.lagging_withdrawals()
            )
            self.due_mono = self._not_before_mono if has_work else math.inf
        if now.mono < max(self.due_mono, self._not_before_mono):
            return []
        if self._store.is_committing(CommitOwner.TIMERS):
            return []
        self.due_mono = math.inf
        self._proposed = self._current_facts(watchdog, now)
        change = diff_facts(self._stored(), self._proposed)
        if change is None:
            self._not_before_mono = now.mono + _COMPARE_INTERVAL_S
            self.due_mono = max(self.due_mono, self._not_before_mono)
            return []
        commit = self._store.propose(CommitOwner.TIMERS, change)
        self._proposed_mono = now.mono
        self._not_before_mono = now.mono + STORE_INTERVAL_S
        self.due_mono = self._not_before_mono
        return [commit]

    def on_commit_ended(self) -> None:
        """Retry later if the commit from `propose` has not stored all rows."""
        if self._stored() != self._proposed:
            # The disk may be full, or a member of an older release may not know these tables.
            self._not_before_mono += _RETRY_DELAY_S
            self.due_mono = self._not_before_mono

    def _has_stored_deadline_ended(self, old_deadlines: Deadlines, deadlines: Deadlines) -> bool:
        """Return whether a failure that is stored, or about to be, has just lost its deadline."""
        is_committing = self._store.is_committing(CommitOwner.TIMERS)
        uncommitted_keys = self._proposed.failures if is_committing else ()
        keys = (*self._store.facts.failures, *uncommitted_keys)
        return any(
            address in old_deadlines.get(name, ()) and address not in deadlines.get(name, ())
            for name, address in map(split_failure_key, keys)
        )

    def _stored(self) -> Facts:
        facts = self._store.uncorrected_facts
        return Facts(**{name: facts.table(name) for name in TIMER_TABLE_NAMES})

    def _current_facts(self, watchdog: WatchdogReport, now: Now) -> Facts:
        """Return the tables as they should be stored."""
        stored = self._store.facts
        configured_names = self._balancers.by_name
        unknown_rows = self._timer_rows(
            stored.unknown_names,
            watchdog.unknown_since,
            lambda name: name not in configured_names,
            FIRST_CHECKS_S,
            now,
        )
        dispute_rows = self._timer_rows(
            stored.disputes,
            watchdog.disputed_since,
            lambda key: split_failure_key(key)[0] not in configured_names,
            STORE_INTERVAL_S,
            now,
        )
        lagging_rows = self._timer_rows(
            stored.lagging_rrsets,
            self._propagation.lagging_withdrawals(),
            self._propagation.is_unverified,
            STORE_INTERVAL_S,
            now,
        )
        lags = dict(self._lag_rows(dict(islice(lagging_rows, ROWS_MAX))))
        return Facts(
            failures=dict(islice(self._current_rows(watchdog, lags, now), ROWS_MAX)),
            unknown_names=dict(islice(unknown_rows, ROWS_MAX)),
            disputes=dict(islice(dispute_rows, ROWS_MAX)),
            lagging_rrsets=lags,
            recoveries=dict(islice(self._recovery_rows(watchdog, now), ROWS_MAX)),
        )

    def _recovery_rows(
        self, watchdog: WatchdogReport, now: Now
    ) -> Iterator[tuple[str, StoredTimer]]:
        """Yield the rows of the grace periods that keep a failed address in DNS."""
        outages = self._store.decisions.guard.outages
        stored_rows = self._store.facts.recoveries.items()
        old_rows = {n: row for n, row in stored_rows if outages.is_current_recovery(n, row, now)}
        starts = ((name, outages.recovery_mono(name)) for name in watchdog.published_failures)
        since_by_name = {name: mono for name, mono in starts if mono < math.inf}
        rows = self._timer_rows(old_rows, since_by_name, lambda _: True, STORE_INTERVAL_S, now)
        # A grace period is time for the servers, so it also runs while dnslb does not.
        return ((name, replace(row, renewal_s=None)) for name, row in rows)

    def _lag_rows(self, timers: Mapping[str, StoredTimer]) -> Iterator[tuple[str, StoredLag]]:
        """Add the name servers' last responses to the timers of the lagging RRsets."""
        keys = [RRsetKey(*row_key.rsplit(" ", 1)) for row_key in timers]
        responses = self._propagation.last_responses(keys)
        for key, timer, response in zip(keys, timers.values(), responses, strict=True):
            clocks = self._balancers.failures.of(key.name)
            failed_first = sorted((v not in clocks, v) for v in response.withdrawn_values)
            values = tuple(value for _, value in failed_first[:_LAG_ITEMS_MAX])
            servers = response.servers[:_LAG_ITEMS_MAX]
            row = StoredLag(
                timer.stored_wall, timer.age_s, servers, values, renewal_s=timer.renewal_s
            )
            yield str(key), row

    def _timer_rows(
        self,
        old_rows: Mapping[str, StoredTimer],
        since_by_key: Mapping[str, float],
        awaits_evidence: Callable[[str], bool],
        delay_s: float,
        now: Now,
    ) -> Iterator[tuple[str, StoredTimer]]:
        """Yield the rows for the timers that have run for ``delay_s``, the stored ones first.

        A row without a timer stays until it expires, if this process ``awaits_evidence`` about it.
        """
        for key, row in old_rows.items():
            if key in since_by_key:
                is_outdated = row.renewal_s is None or self._is_outdated(row, now)
                yield key, _to_timer(since_by_key[key], now) if is_outdated else row
            elif awaits_evidence(key) and not row.is_expired(now):
                self._is_reached(now.mono + row.remaining_s(now), now)
                # Nothing renews it, which the next process must not take for downtime.
                yield key, replace(row, renewal_s=None)
        for key, since_mono in since_by_key.items():
            if key not in old_rows and self._is_reached(since_mono + delay_s, now):
                yield key, _to_timer(since_mono, now)

    def _is_outdated(self, row: StoredTimer, now: Now) -> bool:
        """Return whether a row must be renewed, or else would expire or suggest downtime."""
        refresh_mono = now.mono + (row.renewal_s or _REFRESH_S) - row.elapsed_s(now)
        return self._is_reached(refresh_mono, now) or row.is_expired(now)

    def _current_rows(
        self, watchdog: WatchdogReport, lags: Mapping[str, StoredLag], now: Now
    ) -> Iterator[tuple[str, StoredFailure]]:
        """Yield the rows that should be stored, those that can lead to a page first.

        Of those and of the others, the rows that are already stored come first.
        """
        deadlines = watchdog.deadlines
        published = watchdog.published_failures
        kept_rows = []
        for key, row in self._store.facts.failures.items():
            if (current_row := self._renew(key, row, watchdog, now)) is None:
                continue
            name, address = split_failure_key(key)
            if current_row.is_withdrawn and address in published.get(name, ()):
                kept_rows.append((key, current_row))
            else:
                yield key, current_row
        pairs = [(name, address) for name, addresses in deadlines.items() for address in addresses]
        for row_key, lag in lags.items():
            pairs += ((row_key.rpartition(" ")[0], value) for value in lag.withdrawn_values)
        yield from self._new_rows(pairs, deadlines, now)
        yield from kept_rows
        all_pairs = ((name, address) for name in published for address in published[name])
        kept_pairs = (pair for pair in all_pairs if pair[1] not in deadlines.get(pair[0], ()))
        yield from self._new_rows(kept_pairs, deadlines, now)

    def _new_rows(
        self, pairs: Iterable[tuple[str, str]], deadlines: Deadlines, now: Now
    ) -> Iterator[tuple[str, StoredFailure]]:
        """Yield the rows that are due and not stored yet, for these names and addresses."""
        old_rows = self._store.facts.failures
        for name, address in pairs:
            key = failure_key(name, address)
            clock = self._balancers.failures.of(name).get(address)
            if key in old_rows or clock is None or clock.confirmed_mono is None:
                continue
            # Count from the failure: a new leader's deadline may be younger than this delay, and so
            # may every later leader's.
            if self._is_reached(clock.since_mono + STORE_INTERVAL_S, now):
                yield key, self._to_row(name, clock, deadlines.get(name, {}).get(address), now)

    def _renew(
        self, key: str, row: StoredFailure, watchdog: WatchdogReport, now: Now
    ) -> StoredFailure | None:
        """Return a stored failure as it should be stored now, or None if it is obsolete."""
        name, address = split_failure_key(key)
        clock = self._balancers.failures.of(name).get(address)
        deadline = watchdog.deadlines.get(name, {}).get(address)
        may_be_served = (
            deadline is not None
            or address in watchdog.published_failures.get(name, ())
            or self._propagation.is_unverified(str(RRsetKey(name, rtype_of(address))))
        )
        if self._balancers.failures.recoveries.has_recovered(name, address, row, now):
            return self._to_row(name, clock, deadline, now) if clock and may_be_served else None
        # With many names, the watchdog starts a deadline later than the clock.
        if (
            clock is None
            or clock.confirmed_mono is None
            or not (deadline or self._is_reached(clock.confirmed_mono + STORE_INTERVAL_S, now))
        ):
            return None if self._is_reached(now.mono + row.remaining_s(now), now) else row
        if not may_be_served:
            return None
        is_current = self._is_current(row, name, clock, deadline, now)
        return row if is_current else self._to_row(name, clock, deadline, now)

    def _is_current(
        self,
        row: StoredFailure,
        name: str,
        clock: FailureClock,
        deadline: WithdrawalDeadline | None,
        now: Now,
    ) -> bool:
        """Return whether a new process could still derive the present times from ``row``."""
        if self._is_outdated(row, now) or row.is_withdrawn != (deadline is None):
            return False
        if (row.unchecked_s is None) != (clock.unchecked_s(now.mono) is None):
            return False
        if deadline and (row.late_s is None) != (deadline.late_s(now.mono) is None):
            return False
        if deadline and deadline.first_due_mono > now.mono:
            self._is_reached(deadline.first_due_mono + STORE_INTERVAL_S, now)
        balancer = self._balancers.by_name.get(name)
        if balancer is None or row.down_s >= balancer.lb.policy.down_after_s:
            return True
        return not self._is_reached(clock.due_mono(row.down_s + STORE_INTERVAL_S), now)

    def _to_row(
        self, name: str, clock: FailureClock, deadline: WithdrawalDeadline | None, now: Now
    ) -> StoredFailure:
        """Return the row of a failure. Without a ``deadline``, no withdrawal is pending."""
        age_s = now.mono - clock.since_mono
        late_s = None if deadline is None else deadline.late_s(now.mono)
        paused_s = deadline.paused_s if deadline is not None and late_s is None else 0.0
        unchecked_s = clock.unchecked_s(now.mono)
        balancer = self._balancers.by_name.get(name)
        down_after_s = 0.0 if balancer is None else balancer.lb.policy.down_after_s
        overdue_s = age_s - down_after_s if late_s is None else late_s
        is_alert_pending = overdue_s < allowed_delay_s(waited_s=math.inf)
        return StoredFailure(
            stored_wall=round(now.wall, 3),
            age_s=round(age_s, 3),
            renewal_s=STORE_INTERVAL_S if is_alert_pending else None,
            down_s=round(clock.down_s(now.mono), 3),
            late_s=None if late_s is None else round(late_s, 3),
            paused_s=round(paused_s, 3),
            is_withdrawn=deadline is None,
            unchecked_s=None if unchecked_s is None else round(unchecked_s, 3),
        )

    def _is_reached(self, due_mono: float, now: Now) -> bool:
        """Return whether a time has come; if not, schedule another look for then."""
        if now.mono < due_mono:
            self.due_mono = min(self.due_mono, due_mono)
        return now.mono >= due_mono


def _to_timer(since_mono: float, now: Now) -> StoredTimer:
    age_s = now.mono - since_mono
    renewal_s = min(max(STORE_INTERVAL_S, age_s * _RENEWAL_SHARE), _REFRESH_S)
    return StoredTimer(round(now.wall, 3), round(age_s, 3), renewal_s=round(renewal_s, 3))
