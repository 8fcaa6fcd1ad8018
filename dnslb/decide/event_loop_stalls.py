"""Computes how much of each event loop stall must not count as downtime.

A *stall* is a time in which dnslb's event loop did not run, and does not count towards
``down-after``. But continuous stalls must not prevent a withdrawal (`checks.md` 3.2). A small part
of each stall therefore counts as elapsed time, and further stalls do not restart the round of
checks that withdrawals wait for after a long one.
"""

from dnslb.model.current_time import Now
from dnslb.model.votes.health import STALL_THRESHOLD_S


class StallTracker:
    """Measures event loop stalls, so that they do not count toward the `down-after` timers.

    The controller notices a stall twice: first it misses a deadline, and later it receives a
    `LoopStalled` event. The stall is deducted from the timers as soon as the deadline is missed.
    Otherwise, events that are queued ahead of `LoopStalled` could trigger withdrawals that came due
    only because of the stall.
    """

    def __init__(self) -> None:
        # The seconds already deducted for a missed deadline, which must not be deducted again.
        self._deducted_s = 0.0

    def check_deadline(self, deadline_mono: float | None, now: Now) -> float:
        """Return the seconds to deduct if a stall made the controller miss the deadline, or 0."""
        if deadline_mono is None or now.mono - deadline_mono <= STALL_THRESHOLD_S:
            return 0.0
        self._deducted_s = now.mono - deadline_mono + STALL_THRESHOLD_S
        return self._deducted_s

    def record_stall(self, stalled_s: float) -> float:
        """Return the seconds of a stall that remain to be deducted, which may be negative."""
        # Deduct slightly less than the whole stall. Otherwise the `down-after` timers would never
        # expire on a host that stalls constantly, and dnslb could never fail over there.
        remaining_s = stalled_s - STALL_THRESHOLD_S - self._deducted_s
        self._deducted_s = 0.0
        return remaining_s
