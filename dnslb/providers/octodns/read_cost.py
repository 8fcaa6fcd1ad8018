"""Detects a zone that takes too long, or too many API calls, to read for a failover. No I/O."""

from collections import deque
from collections.abc import Sequence

from dnslb.model.dns.rate_limit import RateLimit
from dnslb.model.dns.readiness import Blocker
from dnslb.providers.octodns.rate_limits import READS_PER_WRITE

_TIME_SHARE_MAX = 0.8
"""The share of its time limit that a read may take; the next one may well be slower."""
_FIX = "move dnslb's names to a smaller zone, such as a delegated subzone"


class ReadCostCheck:
    """Compares the reads of one zone with the limits of a failover.

    A failover must read the zone within ``time_limit_s``, and within the service's ``rate_limits``.
    """

    def __init__(self, zone: str, time_limit_s: float, rate_limits: Sequence[RateLimit]) -> None:
        self._zone = zone
        self._time_limit_s = time_limit_s
        self._rate_limits = [limit for limit in rate_limits if not limit.writes_only]
        # The better of two reads counts, so that one slow response pages nobody.
        self._durations_s: deque[float] = deque(maxlen=2)
        self._call_counts: deque[int] = deque(maxlen=2)

    def record_read(self, duration_s: float, call_count: int) -> Blocker | None:
        """Record a successful read, and return why a failover would not fit, or None."""
        self._durations_s.append(duration_s)
        self._call_counts.append(call_count)
        if (best_s := min(self._durations_s)) > self._time_limit_s * _TIME_SHARE_MAX:
            cause = (
                f"reading {self._zone} takes {best_s:.0f} s, and a failover is abandoned if its "
                f"read takes {self._time_limit_s:g} s"
            )
            return Blocker(cause, _FIX)
        failover_calls = READS_PER_WRITE * min(self._call_counts) + 1
        for limit in self._rate_limits:
            # A failover can wait for a short window to pass.
            window_count = max(1.0, READS_PER_WRITE * self._time_limit_s / limit.window_s)
            if failover_calls > limit.calls * window_count:
                cause = (
                    f"a failover in {self._zone} takes {failover_calls} API calls, and the service "
                    f"allows {limit.calls} in {limit.window_s:g} s"
                )
                return Blocker(cause, _FIX)
        return None
