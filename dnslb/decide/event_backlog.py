"""Lets a controller that lags catch up with its queued events in one pass."""

from __future__ import annotations

import math

from dnslb.decide.events_and_actions import Event, LoopStalled, ReportArrived, ZoneResultBatch
from dnslb.model.current_time import Now

LAG_S_MIN = 0.5
"""The controller lags if an event has waited for this long. A follower delays some by 0.2 s."""
POSTPONED_S_MAX = 2.0
"""The longest time for which a pass can be postponed, unless the lag is longer."""
CATCH_UP_S_MAX = 10.0
"""The limit with any lag. Passes must not let the queue grow until its reports expire."""


class BacklogTracker:
    """Decides which events are only applied, and leave the rest of their pass to a later event.

    All agents report a failure at nearly the same time, and reports and stalls keep arriving at the
    same rate when the process is short of CPU. If each had its own pass, the same names would be
    evaluated and presented again and again, while the results of commits and writes wait behind
    them.
    """

    def __init__(self) -> None:
        self.lagged_mono = -math.inf
        """When the controller was last found to lag."""
        self._lag_s = 0.0
        self._postponed_since_mono = math.inf

    def should_postpone_pass(self, event: Event, now: Now) -> bool:
        """Return whether the rest of the pass may wait; call this once for every event."""
        is_followed = isinstance(event, ReportArrived | ZoneResultBatch) and event.is_followed
        waited_s = now.mono - _queued_mono(event)
        if math.isfinite(waited_s):
            self._lag_s = waited_s
        is_late = waited_s >= LAG_S_MIN
        if is_late:
            self.lagged_mono = now.mono
        limit_s = min(max(self._lag_s, POSTPONED_S_MAX), CATCH_UP_S_MAX)
        if (is_followed or is_late) and now.mono < self._postponed_since_mono + limit_s:
            self._postponed_since_mono = min(self._postponed_since_mono, now.mono)
            return True
        self._postponed_since_mono = math.inf
        return False


def _queued_mono(event: Event) -> float:
    """Return when a report or a stall was queued. Other events never count as late."""
    if isinstance(event, ReportArrived):
        return event.report.arrived_mono
    return event.ended_mono if isinstance(event, LoopStalled) else math.inf
