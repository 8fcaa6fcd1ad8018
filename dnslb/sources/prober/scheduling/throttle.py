"""Slows the checks down while the process is short of CPU.

Checks are most of dnslb's work, and the only work that can be left out. If they took all the CPU
that there is, nothing would act on their results.

The input is *CPU wait*: time in which the event loop was running its tasks, but had no CPU. Each
second of it adds a second to a *charge*, and every other second takes one off. The throttle becomes
active when the charge exceeds `ONSET_S`, which takes waiting for more than half of the time, and
for several seconds. It stays active for `ACTIVE_S` after the charge last exceeded `ALLOWANCE_S`.
While it is active:

- Checks that come due are queued, and start in small batches, so that an iteration of the event
  loop stays short. A queued monitor skips its slots, which stretches its interval.
- A batch starts only while the charge is within the allowance. The waits of all tasks count, so the
  checks give way while dnslb is busy with a failover, and nearly stop during a large change.
- Suspects start first, but after `SUSPECTS_IN_A_ROW_MAX` of them, so does one routine check.
  Among each of the two, the servers take turns (`FairQueue`).
- Whatever the charge, a batch starts every `BATCH_GAP_S_MAX`, or every `URGENT_BATCH_GAP_S_MAX`.

A process that is busy but gets all the CPU that it asks for is never throttled.

The checks of a throttled process use at most half of the CPU that it gets, or 80% once a check has
waited for half of `report-max-age`. The suspects are requested rechecks, followed by failing
monitors, the others on their address and port, recovering IPv6 monitors, and website checks that
hold the turn which such a check needs.

A name would return over IPv4 alone, and lose its AAAA record, if its recovering IPv6 monitors had
to wait. A shared server's port check bypasses the throttle, and so do the first website checks that
a round waits for.
"""

from dnslb.model.votes.health import DOWN
from dnslb.sources.prober.scheduling.fair_queue import FairQueue
from dnslb.sources.prober.scheduling.probe import NEVER, Probe

ONSET_S = 4.0
"""On a busy machine, each failover makes the process wait for a moment. Throttling would then only
delay it.
"""
ONSET_WAIT_S_MAX = 1.0
"""The most that a single wait counts towards `ONSET_S`, so that one stall does not reach it."""
ALLOWANCE_S = 0.5
CHARGE_S_MAX = ALLOWANCE_S + 1.0
"""Limits how long the checks are held back after the waiting has ended."""
WAIT_S_MAX = 0.25
"""The most that a single wait counts for while the throttle is active."""
OVERDUE_WAIT_FACTOR = 0.25
"""Scales the charge while a routine check is overdue, so that the checks can use 80% of the CPU."""
ACTIVE_S = 5.0
BATCH_SIZE = 8
"""The checks per batch. Together they take about 2 ms of CPU."""
TLS_CHECK_WEIGHT = 16
"""A TLS check costs as much as this many others. A heavier batch lengthens the next gap."""
SUSPECTS_IN_A_ROW_MAX = 7
ROUND_FACTOR = 1.5
"""The gaps are short enough to start all routine checks within this many times ``queued_s_max``."""
BATCH_GAP_S_MAX = 1.0
URGENT_BATCH_GAP_S_MAX = 0.2
"""The longest gap while suspects are queued, or very many routine checks.

That takes about 1% of a core. More could leave too little for acting on the results.
"""


class CheckThrottle:
    """Decides whether the process is short of CPU, and queues the checks that are due meanwhile."""

    def __init__(self) -> None:
        self.is_active = False
        # After this long in the queue, a routine check is overdue. The prober sets it.
        self.queued_s_max = NEVER
        self._active_until = -NEVER
        # When the charge will have run down to zero.
        self._paid_at = -NEVER
        self._last_batch_at = -NEVER
        self._gap_factor = 1.0
        self._suspects_in_a_row = 0
        self._suspects = FairQueue()
        self._routine = FairQueue()
        # The probes that were expedited before they came due.
        self._expedited: set[Probe] = set()

    def record_cpu_wait(self, wait_s: float, now: float) -> None:
        """Charge a wait for the CPU that ended at ``now``."""
        earlier_charge_s = max(self._paid_at - (now - wait_s), 0.0)
        onset_charge_s = earlier_charge_s + min(wait_s, ONSET_WAIT_S_MAX)
        if not self.is_active and onset_charge_s <= ONSET_S:
            self._paid_at = now + onset_charge_s
            return
        factor = OVERDUE_WAIT_FACTOR if now >= self._overdue_at else 1.0
        charge_s = min(earlier_charge_s + factor * min(wait_s, WAIT_S_MAX), CHARGE_S_MAX)
        self._paid_at = now + charge_s
        if charge_s > ALLOWANCE_S:
            self.is_active = True
            self._active_until = now + ACTIVE_S

    def enqueue(self, probe: Probe, now: float, *, is_suspect: bool) -> None:
        """Queue a probe that has come due."""
        (self._suspects if is_suspect else self._routine).append(probe, now)
        if probe in self._expedited:
            self._expedited.remove(probe)
            self.expedite(probe)

    def suspect(self, probe: Probe) -> None:
        """Move a queued probe ahead of the routine checks."""
        if probe in self._routine.probes:
            self._suspects.append(probe, self._routine.remove(probe))

    def expedite(self, probe: Probe) -> None:
        """Put a probe at the front of the queue, now or when it next comes due."""
        self.suspect(probe)
        if probe in self._suspects.probes:
            self._suspects.move_to_front(probe)
        elif self.is_active:
            self._expedited.add(probe)

    def remove(self, probe: Probe) -> None:
        for queue in (self._suspects, self._routine):
            if probe in queue.probes:
                queue.remove(probe)
        self._expedited.discard(probe)

    @property
    def expects_down_votes(self) -> bool:
        """Whether a queued suspect is not down yet."""
        return any(probe.vote.value != DOWN for probe in self._suspects.probes)

    @property
    def _overdue_at(self) -> float:
        return next(iter(self._routine.probes.values()), NEVER) + self.queued_s_max

    @property
    def next_batch_at(self) -> float:
        """The time at which `take_batch` will next return a probe."""
        if not (self._suspects.probes or self._routine.probes):
            return NEVER
        gap_s = URGENT_BATCH_GAP_S_MAX
        if not self._suspects.probes:
            routine_count = len(self._routine.probes)
            needed_gap_s = ROUND_FACTOR * self.queued_s_max * BATCH_SIZE / routine_count
            gap_s = min(max(gap_s, needed_gap_s), BATCH_GAP_S_MAX)
        return min(self._paid_at - ALLOWANCE_S, self._last_batch_at + self._gap_factor * gap_s)

    def take_batch(self, now: float) -> list[Probe]:
        """Remove and return the probes that may start now; once the shortage is over, all."""
        if now >= self._active_until:
            return self._deactivate()
        if now < self.next_batch_at:
            return []
        batch: list[Probe] = []
        while (self._suspects.probes or self._routine.probes) and _weight(batch) < BATCH_SIZE:
            batch.append(self._take_next())
        self._last_batch_at = now
        self._gap_factor = max(1.0, _weight(batch) / BATCH_SIZE)
        return batch

    def _take_next(self) -> Probe:
        is_routine_turn = self._routine.probes and self._suspects_in_a_row >= SUSPECTS_IN_A_ROW_MAX
        if self._suspects.probes and not is_routine_turn:
            self._suspects_in_a_row += 1
            return self._suspects.pop()
        self._suspects_in_a_row = 0
        return self._routine.pop()

    def _deactivate(self) -> list[Probe]:
        probes = [*self._suspects.probes, *self._routine.probes]
        self.is_active = False
        self._suspects = FairQueue()
        self._routine = FairQueue()
        self._expedited.clear()
        return probes


def _weight(probes: list[Probe]) -> int:
    return sum(TLS_CHECK_WEIGHT if probe.check_type.is_costly else 1 for probe in probes)
