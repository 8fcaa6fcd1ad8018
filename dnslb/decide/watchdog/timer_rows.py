"""Builds the stored rows of the watchdog's timers.

A row is renewed often while its alert is pending, so that the next process can tell the time that
was observed from the time during which no instance ran.

A new process treats an overdue renewal as downtime. A row that is not renewed expires after
`FAILURE_EXPIRY_S`.

At most `ROWS_MAX` timers of each kind are stored, because one is enough for a page. A new process
starts the others again. It therefore pages later if it withdraws all the stored addresses first.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import islice

from dnslb.decide.health.failure_clocks import FIRST_CHECKS_S, FailureClock
from dnslb.decide.selection.balancer_set import BalancerSet
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.watchdog.failover_watchdog import WatchdogReport
from dnslb.decide.watchdog.wakeup import Wakeup
from dnslb.decide.watchdog.withdrawal_deadline import WithdrawalDeadline, allowed_delay_s
from dnslb.decide.writes.verification import PropagationTracker
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.stored_failures import (
    FAILURE_EXPIRY_S,
    STORE_INTERVAL_S,
    StoredFailure,
    StoredLag,
    StoredTimer,
    failure_key,
    split_failure_key,
)
from dnslb.model.state.stored_state import State

ROWS_MAX = 250
"""Limits each table to 30 kB or so. One stored address is enough for a page after a restart."""
_LAG_ITEMS_MAX = 4
"""The most name servers, and the most addresses, in one `StoredLag`."""
_REFRESH_S = FAILURE_EXPIRY_S / 2
_RENEWAL_SHARE = 0.1
"""A timer is renewed after this share of its age, which is the most that downtime can add to it."""


class TimerRows:
    """The rows that should be stored at one instant."""

    def __init__(
        self,
        store: StoreClient,
        balancers: BalancerSet,
        propagation: PropagationTracker,
        report: WatchdogReport,
        now: Now,
    ) -> None:
        self._store = store
        self._balancers = balancers
        self._propagation = propagation
        self._report = report
        self._now = now
        self.wakeup = Wakeup(now.mono)
        """After `to_tables`, when its result changes even if no input does."""

    def to_tables(self) -> State:
        """Return the tables as they should be stored."""
        stored = self._store.timers
        configured_names = self._balancers.by_name
        unknown_rows = self._timer_rows(
            stored.unknown_names,
            self._report.unknown_since,
            lambda name: name not in configured_names,
            FIRST_CHECKS_S,
        )
        dispute_rows = self._timer_rows(
            stored.disputes,
            self._report.disputed_since,
            lambda key: split_failure_key(key)[0] not in configured_names,
            STORE_INTERVAL_S,
        )
        lagging_rows = self._timer_rows(
            stored.lagging_rrsets,
            self._propagation.lagging_withdrawals(self._now),
            self._propagation.is_unverified,
            STORE_INTERVAL_S,
        )
        lags = dict(self._lag_rows(dict(islice(lagging_rows, ROWS_MAX))))
        return State(
            failures=dict(islice(self._failure_rows(lags), ROWS_MAX)),
            unknown_names=dict(islice(unknown_rows, ROWS_MAX)),
            disputes=dict(islice(dispute_rows, ROWS_MAX)),
            lagging_rrsets=lags,
            recoveries=dict(islice(self._recovery_rows(), ROWS_MAX)),
        )

    def _recovery_rows(self) -> Iterator[tuple[str, StoredTimer]]:
        """Yield the rows of the grace periods that keep a failed address in DNS."""
        now = self._now
        outages = self._store.decisions.guard.outages
        stored_rows = self._store.timers.recoveries.items()
        old_rows = {n: row for n, row in stored_rows if outages.is_current_recovery(n, row, now)}
        starts = ((name, outages.recovery_mono(name)) for name in self._report.published_failures)
        since_by_name = {name: mono for name, mono in starts if mono < math.inf}
        rows = self._timer_rows(old_rows, since_by_name, lambda _: True, STORE_INTERVAL_S)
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
    ) -> Iterator[tuple[str, StoredTimer]]:
        """Yield the rows for the timers that have run for ``delay_s``, the stored ones first.

        A row without a timer stays until it expires, if this process ``awaits_evidence`` about it.
        """
        now = self._now
        for key, row in old_rows.items():
            if key in since_by_key:
                renewal_mono = -math.inf if row.renewal_s is None else _renewal_mono(row, now)
                self.wakeup.request(renewal_mono)
                yield key, row if now.mono < renewal_mono else _to_timer(since_by_key[key], now)
            elif awaits_evidence(key) and not row.is_expired(now):
                self.wakeup.request(now.mono + row.remaining_s(now))
                # Nothing renews it, which the next process must not take for downtime.
                yield key, replace(row, renewal_s=None)
        for key, since_mono in since_by_key.items():
            if key not in old_rows:
                self.wakeup.request(since_mono + delay_s)
                if now.mono >= since_mono + delay_s:
                    yield key, _to_timer(since_mono, now)

    def _failure_rows(self, lags: Mapping[str, StoredLag]) -> Iterator[tuple[str, StoredFailure]]:
        """Yield the rows that should be stored, those that can lead to a page first.

        Of those and of the others, the rows that are already stored come first.
        """
        deadlines = self._report.deadlines
        published = self._report.published_failures
        kept_rows = []
        for key, row in self._store.timers.failures.items():
            if (current_row := self._renew(key, row)) is None:
                continue
            name, address = split_failure_key(key)
            is_lagging = str(RRsetKey(name, rtype_of(address))) in lags
            if current_row.is_withdrawn and (address in published.get(name, ()) or not is_lagging):
                kept_rows.append((key, current_row))
            else:
                yield key, current_row
        pairs = [(name, address) for name, addresses in deadlines.items() for address in addresses]
        for row_key, lag in lags.items():
            pairs += ((row_key.rpartition(" ")[0], value) for value in lag.withdrawn_values)
        yield from self._new_rows(pairs)
        yield from kept_rows
        kept_pairs = (
            (name, address)
            for name, addresses in published.items()
            for address in addresses
            if self._deadline(name, address) is None
        )
        yield from self._new_rows(kept_pairs)

    def _new_rows(self, pairs: Iterable[tuple[str, str]]) -> Iterator[tuple[str, StoredFailure]]:
        """Yield the rows that are due and not stored yet, for these names and addresses."""
        old_rows = self._store.timers.failures
        for name, address in pairs:
            key = failure_key(name, address)
            clock = self._balancers.failures.of(name).get(address)
            if key in old_rows or clock is None or clock.confirmed_mono is None:
                continue
            # Count from the failure: a new leader's deadline may be younger than this delay, and so
            # may every later leader's.
            due_mono = clock.since_mono + STORE_INTERVAL_S
            self.wakeup.request(due_mono)
            if self._now.mono >= due_mono:
                yield key, self._to_row(name, clock, self._deadline(name, address))

    def _renew(self, key: str, row: StoredFailure) -> StoredFailure | None:
        """Return a stored failure as it should be stored now, or None if it is obsolete."""
        now = self._now
        name, address = split_failure_key(key)
        clock = self._balancers.failures.of(name).get(address)
        deadline = self._deadline(name, address)
        may_be_served = (
            deadline is not None
            or address in self._report.published_failures.get(name, ())
            or self._propagation.is_unverified(str(RRsetKey(name, rtype_of(address))))
        )
        if self._balancers.failures.recoveries.has_recovered(name, address, row, now):
            return self._to_row(name, clock, deadline) if clock and may_be_served else None
        if clock is None or clock.confirmed_mono is None:
            return self._keep_until_expired(row)
        # With many names, the watchdog starts a deadline later than the clock.
        if deadline is None and now.mono < clock.confirmed_mono + STORE_INTERVAL_S:
            self.wakeup.request(clock.confirmed_mono + STORE_INTERVAL_S)
            return self._keep_until_expired(row)
        if not may_be_served:
            return None
        outdated_mono = self._outdated_mono(row, name, clock, deadline)
        self.wakeup.request(outdated_mono)
        return row if now.mono < outdated_mono else self._to_row(name, clock, deadline)

    def _keep_until_expired(self, row: StoredFailure) -> StoredFailure | None:
        expiry_mono = self._now.mono + row.remaining_s(self._now)
        self.wakeup.request(expiry_mono)
        return row if self._now.mono < expiry_mono else None

    def _deadline(self, name: str, address: str) -> WithdrawalDeadline | None:
        return self._report.deadlines.get(name, {}).get(address)

    def _outdated_mono(
        self,
        row: StoredFailure,
        name: str,
        clock: FailureClock,
        deadline: WithdrawalDeadline | None,
    ) -> float:
        """Return from when a new process could no longer derive the present times from ``row``."""
        now = self._now
        if row.is_withdrawn != (deadline is None):
            return -math.inf
        if (row.unchecked_s is None) != (clock.unchecked_s(now.mono) is None):
            return -math.inf
        if deadline and (row.late_s is None) != (deadline.late_s(now.mono) is None):
            return -math.inf
        times = [_renewal_mono(row, now)]
        if deadline and deadline.first_due_mono > now.mono:
            times.append(deadline.first_due_mono + STORE_INTERVAL_S)
        balancer = self._balancers.by_name.get(name)
        if balancer is not None and row.down_s < balancer.lb.policy.down_after_s:
            times.append(clock.due_mono(row.down_s + STORE_INTERVAL_S))
        return min(times)

    def _to_row(
        self, name: str, clock: FailureClock, deadline: WithdrawalDeadline | None
    ) -> StoredFailure:
        """Return the row of a failure. Without a ``deadline``, no withdrawal is pending."""
        now = self._now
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


def _renewal_mono(row: StoredTimer, now: Now) -> float:
    """Return when a row must be renewed, or else would expire or suggest downtime."""
    if row.is_expired(now):
        return -math.inf
    return now.mono + (row.renewal_s or _REFRESH_S) - row.elapsed_s(now)


def _to_timer(since_mono: float, now: Now) -> StoredTimer:
    age_s = now.mono - since_mono
    renewal_s = min(max(STORE_INTERVAL_S, age_s * _RENEWAL_SHARE), _REFRESH_S)
    return StoredTimer(round(now.wall, 3), round(age_s, 3), renewal_s=round(renewal_s, 3))
