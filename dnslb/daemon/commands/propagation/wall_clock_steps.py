"""Corrects this process's wall-clock times for the steps that the clock has made since. No I/O.

The status has wall-clock times. After a forward step they seem older than they are, and a TTL that
counts from one of them would end early.
"""

import math
from collections import deque
from typing import NamedTuple

from dnslb.model.current_time import Now

STEP_S_MIN = 0.5
_PERIODS_MAX = 100


class _Period(NamedTuple):
    """A stretch of boot time during which the wall clock may have had one offset."""

    first_boot: float
    last_boot: float
    offset_s: float
    """Wall time minus boot time."""


class WallClockSteps:
    """The offsets that the wall clock has had. Call `observe` with the time of every status."""

    def __init__(self, now: Now) -> None:
        self._current = _Period(-math.inf, now.boot, now.wall - now.boot)
        self._earlier: deque[_Period] = deque(maxlen=_PERIODS_MAX)

    def observe(self, now: Now) -> None:
        current = self._current
        if now.boot < current.last_boot:
            return
        offset_s = now.wall - now.boot
        if abs(offset_s - current.offset_s) < STEP_S_MIN:
            self._current = current._replace(last_boot=now.boot)
            return
        # The step happened at some time since the last observation, so both periods include that.
        self._earlier.append(current._replace(last_boot=now.boot))
        self._current = _Period(current.last_boot, now.boot, offset_s)

    def corrected(self, wall: float, ahead_s_max: float = 0.0) -> float:
        """Return the latest time on today's wall clock that ``wall`` may stand for.

        ``wall`` was at most ``ahead_s_max`` in the future when it was recorded. The result is never
        earlier, so a duration that counts from it passes in both boot time and wall time.
        """
        boot_times = (
            wall - period.offset_s
            for period in self._earlier
            if period.first_boot - STEP_S_MIN <= wall - period.offset_s
            if wall - period.offset_s <= period.last_boot + ahead_s_max + STEP_S_MIN
        )
        return max([wall, *(boot + self._current.offset_s for boot in boot_times)])
