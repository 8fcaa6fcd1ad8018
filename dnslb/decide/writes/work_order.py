"""The order in which the controller works through a large change.

A *large change* begins when more than `SMALL_CHANGE_NAMES_MAX` names await evaluation or a write,
and ends when none does. The controller then evaluates them all, plans each zone once, commits once
and writes. The *follow-up* waits: views of written names, verification, the status, background
commits and the journal. It would compete with the writes for the CPU. The watchdog scans only when
its timers are due to be stored, so that a restart cannot renew a deadline.

After `FOLLOW_UP_WAIT_S_MAX`, a command or a watchdog deadline, one *complete pass* runs every stage
for every name. If enough work is left after that, another large change begins.

Writes that are stuck at the provider do not count, because they need no CPU.

Events cannot pile up meanwhile, because all queued reports and results share one pass.
"""

import math
from collections.abc import Collection, Iterable

from dnslb.decide.selection.balancer_set import BalancerSet
from dnslb.decide.writes.in_flight import InFlightWriteTracker
from dnslb.decide.writes.intents import WriteIntentQueue
from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.model.dns.records import Plan

SMALL_CHANGE_NAMES_MAX = 100
"""Also the number of names that each pass of a large change evaluates."""
FOLLOW_UP_WAIT_S_MAX = 10.0
STUCK_AFTER_S = 2.0
"""The writes in flight are stuck if none has been sent, or has succeeded, for this long."""


class WorkOrder:
    """Tracks whether a large change is under way, and which work has to wait for it."""

    def __init__(
        self,
        zones: ZoneRegistry,
        balancers: BalancerSet,
        intents: WriteIntentQueue,
        in_flight: InFlightWriteTracker,
    ) -> None:
        self._zones = zones
        self._balancers = balancers
        self._intents = intents
        self._in_flight = in_flight
        self.complete_pass_mono = math.inf
        """When the follow-up has waited long enough; infinite without a large change."""
        self.is_complete_pass = False
        """Whether the current pass must run every stage for every name."""
        self._now_mono = -math.inf
        self._written_names: set[str] = set()
        """The names that have their selected addresses in DNS, but not yet in their views."""

    def note_written(self, names: Iterable[str]) -> None:
        """Have written names evaluated again: as follow-up, unless they need another write."""
        for name in names:
            if (balancer := self._balancers.by_name.get(name)) is None:
                continue
            if set(balancer.choice.addresses) == set(self._zones.published_addresses(name) or ()):
                self._written_names.add(name)
            else:
                self._balancers.queue.add(name)

    def begin_pass(self, now_mono: float, *, has_command: bool, watchdog_due_mono: float) -> None:
        """Decide what this pass does. Call this once its votes have queued their names."""
        self._now_mono = now_mono
        is_overdue = now_mono >= min(self.complete_pass_mono, watchdog_due_mono)
        self.is_complete_pass = has_command or is_overdue
        if self.is_complete_pass:
            self.complete_pass_mono = math.inf
        elif not self._is_large_change and len(self._waiting_names()) > SMALL_CHANGE_NAMES_MAX:
            self.complete_pass_mono = now_mono + FOLLOW_UP_WAIT_S_MAX
        if not self.has_large_backlog:
            self._balancers.evaluate_soon(self._written_names)
            self._written_names.clear()

    def end_pass(self) -> None:
        """End the large change if this pass has finished it."""
        if not self.defers_follow_up:
            self.complete_pass_mono = math.inf

    @property
    def evaluation_limit(self) -> int | None:
        """The number of queued names that this pass evaluates; None for all.

        Slices let the other agents' reports of a failure share its evaluations. They end once a
        plan is ready to be sent, because reports that keep queueing names would hold it back.
        """
        if self._is_large_change and not self._intents.can_send_plan:
            return SMALL_CHANGE_NAMES_MAX
        return None

    @property
    def is_evaluating(self) -> bool:
        """Whether names await evaluation. No later stage may rely on any selection until none does.

        One failure can cause withdrawals in many zones, and the guard must judge them together.
        """
        return bool(self._balancers.queue)

    @property
    def has_large_backlog(self) -> bool:
        """Whether a large change still has names to evaluate, or plans to commit or write."""
        has_writes = bool(self._intents.by_zone or self._advancing_writes)
        return self._is_large_change and (self.is_evaluating or has_writes)

    @property
    def defers_follow_up(self) -> bool:
        """Whether the follow-up waits. The views of written names precede the rest of it."""
        return self.has_large_backlog or bool(self._written_names)

    @property
    def needs_another_pass(self) -> bool:
        """Whether the next pass has names to evaluate, even without an event."""
        return self.is_evaluating or (bool(self._written_names) and not self.has_large_backlog)

    @property
    def due_mono(self) -> float:
        """The time at which the follow-up may stop waiting, even without an event."""
        if self._is_large_change and self._advancing_writes:
            return min(self.complete_pass_mono, self._stuck_mono)
        return self.complete_pass_mono

    @property
    def _stuck_mono(self) -> float:
        return self._in_flight.progress_mono + STUCK_AFTER_S

    @property
    def _advancing_writes(self) -> Collection[Plan]:
        return self._in_flight.plans.values() if self._now_mono < self._stuck_mono else ()

    @property
    def _is_large_change(self) -> bool:
        return self.complete_pass_mono < math.inf

    def _waiting_names(self) -> set[str]:
        names = self._balancers.queue | self._written_names
        for intent in self._intents.by_zone.values():
            names.update(change.key.name for change in intent.changes)
        for plan in self._advancing_writes:
            names.update(change.key.name for change in plan.changes)
        return names
