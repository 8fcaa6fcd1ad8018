"""The prober's counters, and the warning that its checks are falling behind."""

from dataclasses import dataclass

LATENESS_PERIOD_S = 30.0
MISSED_SHARE_MAX = 0.1
"""The prober counts as falling behind if it skips more than this many scheduled checks per check
that it starts.
"""


@dataclass(slots=True)
class ProberCounts:
    """Counters of the prober's checks since startup."""

    started: int = 0
    passed_count: int = 0
    failed: int = 0
    inconclusive_count: int = 0
    """Checks that were inconclusive because of a problem on this machine."""
    timeout_count: int = 0
    discarded_count: int = 0
    """Checks that were discarded after a long stall of the event loop."""
    skipped_count: int = 0
    """Scheduled checks that were skipped for any reason: the previous check was still running, or
    the prober was late (also counted in ``missed``).
    """
    missed: int = 0
    """Scheduled checks that were skipped because the prober was running late."""
    waited_count: int = 0
    """Checks whose start was delayed by the concurrency limit or the CPU limit."""
    recheck_count: int = 0
    """Extra checks that were run ahead of schedule."""
    in_flight_peak: int = 0
    idle_conns: int = 0
    """The current number of idle connections (a gauge)."""


class LatenessDetector:
    """Detects that checks are falling behind schedule because this machine is overloaded."""

    def __init__(self) -> None:
        self._prev_started = self._prev_missed = 0
        self._was_late = False

    def check_lateness(self, counts: ProberCounts) -> str | None:
        """Return a warning if checks were behind in both this period and the previous one.

        Call this every `LATENESS_PERIOD_S`. Requiring two periods keeps a single stall from
        causing a warning.
        """
        new_starts = counts.started - self._prev_started
        misses = counts.missed - self._prev_missed
        self._prev_started = counts.started
        self._prev_missed = counts.missed
        was_late, self._was_late = self._was_late, misses > MISSED_SHARE_MAX * new_starts
        if not (was_late and self._was_late):
            return None
        return (
            f"health checks are falling behind: about {misses / (new_starts + misses):.0%} of "
            "them are skipped because this machine is overloaded, or dnslb was suspended"
        )
