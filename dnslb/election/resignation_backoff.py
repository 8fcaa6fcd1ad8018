"""Rules that all electors share for giving up the lease: clock jumps and resignation backoff.

No I/O.
"""

import math

from dnslb.model.current_time import Now
from dnslb.net.backoff import Backoff
from dnslb.net.clock import wall_jump_s

WALL_JUMP_S_MAX = 1.0
"""A wall clock jump larger than this invalidates the lease. NTP slewing stays far below it."""

BACKOFF_S_MIN = 10.0
PAUSE_S_MAX = 300.0
_RESIGNATION_BACKOFF = Backoff(initial_s=BACKOFF_S_MIN, max_s=PAUSE_S_MAX, jitter=0.0)


def did_clock_jump(previous_now: Now, now: Now) -> bool:
    """Return whether the wall clock jumped enough to invalidate a lease (`leadership.md` 1.1)."""
    return abs(wall_jump_s(previous_now, now)) > WALL_JUMP_S_MAX


class ResignationBackoff:
    """The exponential backoff for how long an instance stays without a lease after it resigns.

    It keeps the cluster from constantly retrying a zone that no member may write. The delay doubles
    with each resignation, and resets after a long period without one.
    """

    def __init__(self) -> None:
        self._count = 0
        self._last_resigned_at = -math.inf

    def record_resignation(self, reason: str, now_mono: float) -> tuple[float, str]:
        """Record a resignation; return the backoff in seconds and a message for the event log."""
        is_streak_over = now_mono - self._last_resigned_at > 2 * PAUSE_S_MAX
        self._count = 1 if is_streak_over else self._count + 1
        self._last_resigned_at = now_mono
        pause_s = _RESIGNATION_BACKOFF.delay_s(self._count, 0.0)
        text = (
            f"this instance gave up the lease and will not update DNS for {pause_s:.0f} s: {reason}"
        )
        return pause_s, text
