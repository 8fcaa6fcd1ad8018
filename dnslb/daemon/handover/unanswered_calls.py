"""Detects a provider that passes probes but does not respond to the leader's real calls. No I/O.

A firewall or proxy can pass reads and drop writes. No member may write without the lease, so the
only way to learn whether another one can is to hand over to it.

A write that was hanging when the lease lapsed counts as a call without a response. So does a slow
write or marker claim with an unknown outcome, such as an HTTP 500.
"""

from dataclasses import dataclass

from dnslb.model.dns.records import Failure

FAILURE_SPACING_S_MIN = 8.0
"""Calls must fail at least this far apart, so that one incident in many zones counts once."""
STREAK_EXPIRY_S = 120.0
"""How long an unanswered call counts. This is longer than a retry delay plus a timeout."""


@dataclass(frozen=True, slots=True)
class _NoResponseStreak:
    start_mono: float
    last_failure_mono: float
    last_failure: Failure
    has_write: bool


class UnansweredCallTracker:
    """The current streak of calls without a response, for each provider."""

    def __init__(self) -> None:
        self._streaks: dict[str, _NoResponseStreak] = {}

    def record(self, provider: str, failure: Failure, now_mono: float, *, is_write: bool) -> None:
        """Record a call that got no response."""
        streak = self._streaks.get(provider)
        if streak is None or now_mono - streak.last_failure_mono > STREAK_EXPIRY_S:
            streak = _NoResponseStreak(now_mono, now_mono, failure, False)
        has_write = is_write or streak.has_write
        self._streaks[provider] = _NoResponseStreak(streak.start_mono, now_mono, failure, has_write)

    def end_streak(self, provider: str, *, only_reads: bool = False) -> None:
        """End the provider's streak; with ``only_reads``, only if no write is part of it."""
        streak = self._streaks.get(provider)
        if streak is not None and not (only_reads and streak.has_write):
            del self._streaks[provider]

    def stalled_providers(self, now_mono: float) -> dict[str, Failure]:
        """Return the providers that have repeatedly not responded, each with its last failure."""
        return {
            provider: streak.last_failure
            for provider, streak in self._streaks.items()
            if streak.last_failure_mono - streak.start_mono >= FAILURE_SPACING_S_MIN
            and now_mono - streak.last_failure_mono <= STREAK_EXPIRY_S
        }
