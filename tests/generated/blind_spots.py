"""The periods in which dnslb may not know a name's health, although its servers have not changed.

A restart, a stall or a new check causes one. It pauses the time limits, and never restarts them.
"""

import math
from collections.abc import Iterator
from typing import Literal

type Cause = Literal["stall", "checks", "inconclusive", "replica", "restart"]
"""With "restart", no process may have a majority that it has seen itself; this includes a name that
is declared again. With "replica", a replica with a Lease is replaced while the other one runs.
"""
HIDDEN_S_MAX = 60
"""How long blind spots may delay a critical alert about a failure, while dnslb runs."""


class Periods:
    """Disjoint periods, in the order of time."""

    def __init__(self) -> None:
        self._periods: list[tuple[float, float]] = []

    def __iter__(self) -> Iterator[tuple[float, float]]:
        return iter(self._periods)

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


class BlindSpots:
    """All blind spots of a name, and those that excuse more than a pause."""

    def __init__(self) -> None:
        self.all = Periods()
        self.restarts = Periods()
        self.stalls = Periods()
        self._new_processes = Periods()
        self._without_votes = Periods()

    def add(self, start: float, end: float, cause: Cause) -> None:
        self.all.add(start, end)
        if cause == "stall":
            self.stalls.add(start, end)
        if cause == "restart":
            self.restarts.add(start, end)
        if cause in ("restart", "replica"):
            self._new_processes.add(start, end)
        if cause in ("restart", "inconclusive"):
            self._without_votes.add(start, end)

    def detected_at(self, failed_at: float, detection_s: float) -> float:
        """Return when a failure must have had a majority.

        Without votes, no alert can name it. `AlertOracle` then demands another critical alert.
        Row: "no majority, or inconclusive checks". Row: "a new process has no votes yet".
        """
        return min(
            self.all.after_total(failed_at, detection_s),
            self._without_votes.after_total(failed_at, detection_s + HIDDEN_S_MAX),
        )

    def end_of_up_after(self, start: float, up_after_s: float) -> float:
        """Return when an address has been up for long enough, as far as one process has seen.

        Row: "the only alternative waits for `up-after`".
        """
        for period_start, period_end in self._new_processes:
            if period_start < self.all.after_total(start, up_after_s):
                start = max(start, period_end)
        return self.all.after_total(start, up_after_s)
