"""When an instance gives up the right to write before it ends, by whatever it is elected. Pure."""

from __future__ import annotations

import math

from dnslb.model.instant import Now
from dnslb.net.clock import Backoff, wall_jump_s

WALL_JUMP_S = 1.0
"""A larger step of the wall clock drops the lease; slewing stays far below."""

PAUSE_S_MIN, PAUSE_S_MAX = 10.0, 300.0
_PAUSES = Backoff(first_s=PAUSE_S_MIN, max_s=PAUSE_S_MAX, jitter=0.0)


def was_clock_set(before: Now, now: Now) -> bool:
    """Whether a lease from ``before`` is to be dropped (`safety.md` 1.1)."""
    return abs(wall_jump_s(before, now)) > WALL_JUMP_S


class Resignations:
    """How long an instance that resigned does not write, so that the cluster does not try a zone
    again and again that nobody here may write. Doubled each time, and reset after a long calm."""

    def __init__(self) -> None:
        self._count = 0
        self._last_at = -math.inf

    def add(self, reason: str, mono: float) -> tuple[float, str]:
        """The length of the pause that begins now, and a sentence for the event log."""
        is_calm = mono - self._last_at > 2 * PAUSE_S_MAX
        self._count, self._last_at = 1 if is_calm else self._count + 1, mono
        pause_s = _PAUSES.delay_s(self._count, 0.0)
        text = f"the right to write is given up until {pause_s:.0f} s from now: {reason}"
        return pause_s, text
