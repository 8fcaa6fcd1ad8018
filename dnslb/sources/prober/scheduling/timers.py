"""The probes' timers."""

import heapq
import itertools
from collections import deque
from collections.abc import Collection

from dnslb.sources.prober.scheduling.probe import FOLLOW_UP_DELAY_S, IN_FLIGHT, NEVER, Probe

_STALE_ENTRIES_MAX = 1000


class ProbeTimers:
    """Holds at most one timer per probe, at `Probe.timer_at`.

    Moving a timer leaves a stale entry in the heap, which is skipped when popped. Most checks end
    within `FOLLOW_UP_DELAY_S`, so a new check is usually only appended to ``recent_checks``, which
    is cheaper. It gets a timer if it is still running after that time.
    """

    def __init__(self) -> None:
        # The start time and probe of each recent check, oldest first.
        self.recent_checks: deque[tuple[float, Probe]] = deque()
        self._heap: list[tuple[float, int, Probe]] = []
        self._sequence = itertools.count()
        self._probes: Collection[Probe] = ()

    def set(self, probe: Probe, due_at: float) -> None:
        probe.timer_at = due_at
        heapq.heappush(self._heap, (due_at, next(self._sequence), probe))
        if len(self._heap) > _STALE_ENTRIES_MAX + 4 * len(self._probes):
            self.rebuild(self._probes)

    def rebuild(self, probes: Collection[Probe]) -> None:
        """Replace all timers with the ``timer_at`` of ``probes``."""
        self._probes = probes
        self._heap = [(p.timer_at, next(self._sequence), p) for p in probes if p.timer_at != NEVER]
        heapq.heapify(self._heap)

    def next_due_at(self) -> float:
        """Return the earliest time at which `pop_due` or `pop_unanswered` may return a probe."""
        due_at = self._heap[0][0] if self._heap else NEVER
        while self.recent_checks:
            began_at, probe = self.recent_checks[0]
            if probe.state in IN_FLIGHT and probe.check.started_at == began_at:
                return min(due_at, began_at + FOLLOW_UP_DELAY_S)
            self.recent_checks.popleft()
        return due_at

    def pop_due(self, cutoff_at: float) -> Probe | None:
        """Clear the next timer that is due by ``cutoff_at``, and return its probe."""
        while self._heap and self._heap[0][0] <= cutoff_at:
            due_at, _, probe = heapq.heappop(self._heap)
            if due_at == probe.timer_at:
                probe.timer_at = NEVER
                return probe
        return None

    def pop_unanswered(self, now: float) -> Probe | None:
        """Return the next probe whose only check is still running after `FOLLOW_UP_DELAY_S`."""
        while self.recent_checks and self.recent_checks[0][0] + FOLLOW_UP_DELAY_S <= now:
            began_at, probe = self.recent_checks.popleft()
            is_still_running = probe.state in IN_FLIGHT and probe.check.started_at == began_at
            if is_still_running and not probe.second_check:
                return probe
        return None
