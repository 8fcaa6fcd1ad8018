"""Route 53's limits on an account's API calls and record changes, for its doubles."""

import math

BURST_CALLS = 50
CALLS_PER_S = 10
BURST_CHANGES = 1500
CHANGES_PER_S = 100


class _TokenBucket:
    def __init__(self, size: float, tokens_per_s: float) -> None:
        self._size = size
        self._tokens_per_s = tokens_per_s
        self._tokens = 0.0
        self._filled_time = -math.inf

    def take(self, count: int, now: float) -> bool:
        """Take ``count`` tokens, or none if there are too few."""
        refill = (now - self._filled_time) * self._tokens_per_s
        self._tokens = min(self._size, self._tokens + refill)
        self._filled_time = now
        if self._tokens < count:
            return False
        self._tokens -= count
        return True


class CallBucket:
    """Throttles an account's calls by their number, and by the record changes in them."""

    def __init__(self, calls_per_s: float = CALLS_PER_S) -> None:
        self._calls = _TokenBucket(BURST_CALLS, calls_per_s)
        self._changes = _TokenBucket(BURST_CHANGES, CHANGES_PER_S)

    def admit(self, now: float, body: bytes = b"") -> bool:
        """Count a call, or return False if it must be throttled. An UPSERT is two changes."""
        change_count = body.count(b"<Action>") + body.count(b"<Action>UPSERT")
        return self._calls.take(1, now) and self._changes.take(change_count, now)
