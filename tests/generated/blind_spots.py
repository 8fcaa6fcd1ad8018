"""The periods in which dnslb may not know a name's health, although its servers have not changed.

A restart, a stall or a new check causes one. It pauses the time limits, and never restarts them.
"""

from __future__ import annotations

import math


class BlindSpots:
    """Disjoint periods, in the order of time."""

    def __init__(self) -> None:
        self._periods: list[tuple[float, float]] = []

    def add(self, start: float, end: float) -> None:
        """Add a period, and merge it with the latest ones if it overlaps them."""
        while self._periods and self._periods[-1][1] >= start:
            old_start, old_end = self._periods.pop()
            start = min(start, old_start)
            end = max(end, old_end)
        self._periods.append((start, end))

    @property
    def latest(self) -> tuple[float, float]:
        """The start and the end of the latest period."""
        return self._periods[-1] if self._periods else (-math.inf, -math.inf)

    @property
    def end(self) -> float:
        return self.latest[1]

    def after_total(self, start: float, duration_s: float) -> float:
        """Return when ``duration_s`` will have passed since ``start``, outside of the periods."""
        end = start + duration_s
        for period_start, period_end in self._periods:
            if period_start < end and period_end > start:
                end += period_end - max(start, period_start)
        return end

    def after_uninterrupted(self, start: float, duration_s: float) -> float:
        """Return when ``duration_s`` will have passed since ``start``, with no period in it."""
        for period_start, period_end in self._periods:
            if period_start < start + duration_s:
                start = max(start, period_end)
        return start + duration_s
