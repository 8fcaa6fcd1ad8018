"""Logs stalls of the event loop, and computes how much of each must not count as downtime."""

from __future__ import annotations

from dnslb.decide.event_log_buffer import EventLogBuffer
from dnslb.decide.status import explanations
from dnslb.model.current_time import Now
from dnslb.model.votes.health import LONG_STALL_S, STALL_S

_STALL_LOG_INTERVAL_S = 60.0
"""The minimum time between log entries for short stalls, which can occur every second.

Long stalls are always logged.
"""


class StallTracker:
    """Measures event loop stalls, so that they do not count toward the `down-after` timers.

    The controller notices a stall twice: first it misses a deadline, and later it receives a
    `LoopStalled` event. The stall is deducted from the timers as soon as the deadline is missed.
    Otherwise, events that are queued ahead of `LoopStalled` could trigger withdrawals that came due
    only because of the stall.
    """

    def __init__(self, log: EventLogBuffer) -> None:
        self._log = log
        # The seconds already deducted for a missed deadline, which must not be deducted again.
        self._deducted_s = 0.0
        # The durations of the short stalls since the last log entry.
        self._unlogged: list[float] = []
        self._logged_mono = float("-inf")

    def check_deadline(self, deadline: float | None, now: Now) -> float:
        """Return the seconds to deduct if a stall made the controller miss ``deadline``, or 0."""
        if deadline is None or now.mono - deadline <= STALL_S:
            return 0.0
        self._deducted_s = now.mono - deadline + STALL_S
        return self._deducted_s

    def record_stall(self, stalled_s: float, now: Now) -> float:
        """Log a stall, and return the seconds that remain to be deducted, which may be negative."""
        self._log.count("loop_stalls")
        self._log_stall(stalled_s, now)
        # Deduct slightly less than the whole stall. Otherwise the `down-after` timers would never
        # expire on a host that stalls constantly, and dnslb could never fail over there.
        remaining_s, self._deducted_s = stalled_s - STALL_S - self._deducted_s, 0.0
        return remaining_s

    def _log_stall(self, seconds: float, now: Now) -> None:
        is_soon = now.mono < self._logged_mono + _STALL_LOG_INTERVAL_S
        if is_soon and seconds < LONG_STALL_S:
            self._unlogged.append(seconds)
            return
        text = f"dnslb was unresponsive for {seconds:.2f} s (event loop stall)"
        if unlogged := self._unlogged:
            text += (
                f", and {explanations.plural(len(unlogged), 'more time')} for up to "
                f"{max(unlogged):.2f} s since the last such message"
            )
        if seconds < LONG_STALL_S:
            text += "; if this is frequent, check the host's CPU load"
        else:
            text += "; check whether the host is overloaded or was suspended"
        self._log.log("stall", text, now)
        self._unlogged, self._logged_mono = [], now.mono
