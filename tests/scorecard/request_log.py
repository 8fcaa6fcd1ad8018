"""Counts the HTTP requests of the members' website checks."""

import bisect
from collections import defaultdict


class RequestLog:
    def __init__(self) -> None:
        self._times_by_route: dict[tuple[str, str], list[float]] = defaultdict(list)

    def add(self, member: str, address: str, at: float) -> None:
        bisect.insort(self._times_by_route[member, address], at)

    def peak(self, window_s: float) -> int:
        """Return the most requests that one member sent one address within ``window_s``."""
        counts = (
            bisect.bisect_left(times, at + window_s) - index
            for times in self._times_by_route.values()
            for index, at in enumerate(times)
        )
        return max(counts, default=0)
