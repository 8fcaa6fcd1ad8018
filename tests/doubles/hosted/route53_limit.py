"""Route 53's documented limit on API calls, for its doubles."""

from __future__ import annotations

import math

BURST_CALLS = 50
CALLS_PER_S = 10


class CallBucket:
    """An account's token bucket. AWS has a second one for record changes, which is not modelled."""

    def __init__(self, calls_per_s: float = CALLS_PER_S) -> None:
        self._calls_per_s = calls_per_s
        self._tokens = 0.0
        self._filled_time = -math.inf

    def admit(self, now: float) -> bool:
        """Count a call, or return False if it must be throttled."""
        refill = (now - self._filled_time) * self._calls_per_s
        self._tokens = min(BURST_CALLS, self._tokens + refill)
        self._filled_time = now
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True
