"""The rate limits with which web servers commonly protect themselves, at their usual settings.

A limiter counts the HTTP requests of one source address to one address of a server, across all
names. Requests must arrive in the order of their times.

Port checks do not count, and clients are not limited. The limiter is active from dnslb's first
start, which is judged too. The event ``calm`` shows what that start or a restart alone provokes.
"""

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol


class Limiter(Protocol):
    status: int
    """The HTTP status with which it rejects a request."""

    def admits(self, at: float) -> bool:
        """Count a request, and return whether it may go on to the application."""


@dataclass
class TokenBucket:
    """nginx's ``limit_req`` with ``nodelay``. A rejected request costs nothing."""

    status: int
    requests_per_s: float
    burst: int
    """How many requests may immediately follow the first."""
    _excess: float = field(default=0, init=False)
    _admitted_at: float = field(default=-math.inf, init=False)

    def admits(self, at: float) -> bool:
        excess = max(0, self._excess + 1 - self.requests_per_s * (at - self._admitted_at))
        if excess > self.burst:
            return False
        self._excess, self._admitted_at = excess, at
        return True


@dataclass
class SlidingWindow:
    """HAProxy's ``http_req_rate``. Rejected requests count too, so they can keep it closed."""

    status: int
    requests_max: int
    window_s: float
    _times: deque[float] = field(default_factory=deque, init=False)

    def admits(self, at: float) -> bool:
        self._times.append(at)
        while self._times[0] <= at - self.window_s:
            self._times.popleft()
        return len(self._times) <= self.requests_max


class Ban:
    """Apache's mod_evasive. Once a source exceeds the limit, it is rejected until it pauses."""

    def __init__(self, status: int, requests_max: int, window_s: float, pause_s: float) -> None:
        self.status = status
        self._window = SlidingWindow(status, requests_max, window_s)
        self._pause_s = pause_s
        self._banned_until = -math.inf

    def admits(self, at: float) -> bool:
        if self._window.admits(at) and at >= self._banned_until:
            return True
        self._banned_until = at + self._pause_s
        return False


LIMITERS: dict[str, Callable[[], Limiter]] = {
    "bucket-503": partial(TokenBucket, 503, requests_per_s=5, burst=10),
    "bucket-429": partial(TokenBucket, 429, requests_per_s=2, burst=5),
    "window": partial(SlidingWindow, 429, requests_max=20, window_s=10),
    "ban": partial(Ban, 403, requests_max=2, window_s=1, pause_s=10),
}
