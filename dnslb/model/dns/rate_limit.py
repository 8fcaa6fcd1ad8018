"""A service's rate limits, and the share of them that routine calls may use.

Routine calls are those that no failover waits for: comparisons, drift repair and probes. Together
they use at most half of each limit, so that a withdrawal always has room. The instances of a
cluster share no counter, so each role has a fixed share.
"""

import math
from dataclasses import dataclass
from typing import NamedTuple

LEADER_RATE_LIMIT_SHARE = 0.4
"""The fraction of each provider rate limit that the leader may use for routine (non-urgent) API
calls.
"""
PROBE_RATE_LIMIT_SHARE = 0.1
"""The fraction of each rate limit that the probes of all followers together may use."""
_BURST_SHARE = 0.2
"""The fraction of an API call budget that may be spent in one burst.

The rest is spread over the rate limit's time window.
"""


@dataclass(frozen=True, slots=True)
class RateLimit:
    """A provider's API rate limit: at most ``calls`` within any ``window_s`` seconds."""

    calls: int
    window_s: float
    writes_only: bool = False
    """Whether the limit counts writes to a zone instead of API calls."""


class Cost(NamedTuple):
    """The calls and writes that one operation counts against the limits."""

    calls: int
    writes: int = 0


@dataclass(frozen=True, slots=True)
class CallLimits:
    """The rate limits of a service, and how many calls a write to it takes at most."""

    limits: tuple[RateLimit, ...]
    reads_per_write: int = 2
    """The number of times that one write reads the zone."""
    calls_per_record: int = 0
    """The API calls per added, changed or removed record; 0 if one call changes them all."""
    writes_per_record: int = 0
    """The same for the writes that the service counts."""

    def write_cost(self, read_calls: int, record_count: int) -> Cost:
        """Return the rate limit cost of a write that changes ``record_count`` records.

        A write also reads the zone, and ``read_calls`` is the number of API calls that one read
        takes.
        """
        write_calls = max(1, self.calls_per_record * record_count)
        writes = max(1, self.writes_per_record * record_count)
        return Cost(self.reads_per_write * read_calls + write_calls, writes)


class _TokenBucket:
    """A token bucket for a share of one rate limit.

    The burst plus the refill over one window equals that share.
    """

    def __init__(self, limit: RateLimit, share: float) -> None:
        self._counts_writes_only = limit.writes_only
        self.burst = limit.calls * share * _BURST_SHARE
        self.refill_s = limit.window_s / (limit.calls * share * (1 - _BURST_SHARE))
        self.full_mono = -math.inf

    def tokens_for(self, cost: Cost) -> int:
        return cost.writes if self._counts_writes_only else cost.calls


class RoutineCallBudget:
    """Rate limiter that keeps routine provider calls within ``share`` of each limit.

    It never waits and reads no clock: the caller checks `ready_mono`, and calls `spend` before it
    makes the calls. Without ``limits`` everything is allowed at once.
    """

    def __init__(self, limits: CallLimits | None, share: float = LEADER_RATE_LIMIT_SHARE) -> None:
        self._buckets: list[_TokenBucket] = []
        if limits:
            self._buckets = [_TokenBucket(limit, share) for limit in limits.limits]

    @classmethod
    def for_probes(cls, call_limits: CallLimits | None, follower_count: int) -> RoutineCallBudget:
        """Return the API call budget that each follower may spend on probing the DNS provider.

        The share for probes is divided equally among ``follower_count`` instances.
        """
        return cls(call_limits, PROBE_RATE_LIMIT_SHARE / max(follower_count, 1))

    def ready_mono(self, cost: Cost, reserve_fraction: float = 0.0) -> float:
        """Return the earliest monotonic time at which the budget allows an operation of this
        ``cost``.

        ``reserve_fraction`` is the fraction of the burst allowance that must be left afterwards. If
        the cost exceeds the usable burst allowance, the budget must first stay unused for long
        enough to cover the excess.
        """
        ready_times = (
            bucket.full_mono + (tokens - bucket.burst * (1 - reserve_fraction)) * bucket.refill_s
            for bucket in self._buckets
            if (tokens := bucket.tokens_for(cost))
        )
        return max(ready_times, default=-math.inf)

    def fits_burst(self, cost: Cost) -> bool:
        """Return whether a full budget allows ``cost`` at once."""
        return all(bucket.tokens_for(cost) <= bucket.burst for bucket in self._buckets)

    def interval_s(self, cost: Cost) -> float:
        """Return the seconds that the budget needs to refill by ``cost``."""
        return max((b.tokens_for(cost) * b.refill_s for b in self._buckets), default=0.0)

    def spend(self, cost: Cost, now_mono: float) -> None:
        """Charge ``cost`` to the budget. A negative cost refunds an overestimate."""
        for bucket in self._buckets:
            if token_count := bucket.tokens_for(cost):
                bucket.full_mono = max(bucket.full_mono, now_mono) + token_count * bucket.refill_s
