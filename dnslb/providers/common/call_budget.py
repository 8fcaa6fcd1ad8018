"""Keeps the API calls of one process within a service's rate limit, and gives failovers priority.

The controller already spreads routine work over time (`decide/zones/pacing.py`). This module limits
the bursts that remain, such as the pages of one zone or the first reads of many zones.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import trio

from dnslb.errors import ProviderTemporary
from dnslb.model.dns.rate_limit import RateLimit
from dnslb.net.clock import mono_s
from dnslb.providers.common.call_order import CURRENT_TURN

RATE_LIMIT_WAIT_S_MAX = 2.0
"""The longest time that a call waits for the rate limit.

After a longer wait, the data of a write would be out of date.
"""
_ROUTINE_SHARE = 0.8
"""The fraction of the rate limit that is open to calls outside `urgent_calls`."""
_URGENT_SHARE = 0.9
"""The fraction that is open to `urgent_calls`. The rest is kept for failovers."""
_is_urgent: ContextVar[bool] = ContextVar("is_urgent", default=False)


@contextmanager
def urgent_calls() -> Iterator[None]:
    """Let the current task's API calls use the part of each budget that is kept for DNS changes."""
    reset_token = _is_urgent.set(True)
    try:
        yield
    finally:
        _is_urgent.reset(reset_token)


def _allowed_share() -> float:
    """Return the fraction of a rate limit that the current task may use."""
    if CURRENT_TURN.get().is_failover:
        return 1.0
    return _URGENT_SHARE if _is_urgent.get() else _ROUTINE_SHARE


class CallBudget:
    """A sliding-window rate limiter for the service named ``service_name``."""

    def __init__(self, service_name: str, limit: RateLimit) -> None:
        self._service = service_name
        self._limit = limit
        # When the most recent calls began, oldest first.
        self._calls_mono: deque[float] = deque(maxlen=limit.calls)
        self._paused_until_mono = -math.inf
        # Each share has its own queue, so that a call overtakes those with a smaller share.
        self._lock_by_share = {share: trio.Lock() for share in (_ROUTINE_SHARE, _URGENT_SHARE, 1.0)}

    async def spend(self) -> None:
        """Wait until one more call is allowed, and count that call.

        Raises `ProviderTemporary` instead of waiting for longer than `RATE_LIMIT_WAIT_S_MAX`.
        """
        turn = CURRENT_TURN.get()
        while True:
            await turn.yield_to_failovers()
            async with self._lock_by_share[_allowed_share()]:
                while not turn.must_yield:
                    if (wait_s := self._ready_mono(_allowed_share()) - mono_s()) <= 0:
                        self._calls_mono.append(mono_s())
                        return
                    if wait_s > RATE_LIMIT_WAIT_S_MAX:
                        raise ProviderTemporary(
                            f"the API rate limit of {self._service} has been reached, so dnslb "
                            "cannot read or update DNS there for now; it retries as soon as the "
                            "limit allows",
                            wait_s,
                        )
                    await trio.sleep(wait_s)

    def pause_for(self, seconds: float) -> None:
        """Allow no call for ``seconds``, because the service has throttled a request."""
        self._paused_until_mono = max(self._paused_until_mono, mono_s() + seconds)

    def _ready_mono(self, share: float) -> float:
        allowed_calls = math.ceil(self._limit.calls * share)
        if len(self._calls_mono) < allowed_calls:
            return self._paused_until_mono
        return max(self._paused_until_mono, self._calls_mono[-allowed_calls] + self._limit.window_s)
