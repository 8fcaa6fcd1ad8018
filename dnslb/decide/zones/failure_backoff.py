"""Retry back-off after provider failures."""

from dataclasses import dataclass

from dnslb.model.current_time import Now
from dnslb.model.dns.records import AdvisedFailure, Failure

_BACKOFF_S_MIN = 0.5
BACKOFF_S_MAX = 45.0
"""The longest wait after a temporary failure; short, so failover resumes soon after an outage."""
REFUSED_S = 30.0
REFUSED_S_MAX = 300.0
"""The longest wait after a refusal, which needs an operator; ``dnslbctl sync`` retries at once."""
_PROMPT_RETRY_S = 2.0
"""The longest wait before the first prompt retry of a refused request."""


def exponential_wait_s(attempt_count: int, initial_s: float, max_s: float) -> float:
    """Return the wait after ``attempt_count`` failures: ``initial_s``, doubling up to ``max_s``."""
    return min(initial_s * 2.0 ** min(attempt_count - 1, 20), max_s)


@dataclass(slots=True)
class RetryBackoff:
    """Exponential back-off for one repeated operation."""

    initial_s: float
    max_s: float
    n_failures: int = 0
    until_mono: float = float("-inf")
    """The earliest time for the next attempt."""

    def record_failure(self, now_mono: float) -> None:
        self.n_failures += 1
        self.until_mono = now_mono + exponential_wait_s(self.n_failures, self.initial_s, self.max_s)

    def reset(self) -> None:
        """Reset the back-off, after a success or when the cause may be gone."""
        self.n_failures = 0
        self.until_mono = float("-inf")


def backoff_s(failure_count: int, failure: Failure, prompt_retries: int = 0) -> float:
    """Return the seconds until the next attempt: exponential with jitter, honouring Retry-After.

    The first ``prompt_retries`` refusals get a short wait, because services sometimes refuse a
    single valid request.
    """
    is_refusal = failure.kind == "refused"
    initial_s, max_s = (REFUSED_S, REFUSED_S_MAX) if is_refusal else (_BACKOFF_S_MIN, BACKOFF_S_MAX)
    if is_refusal and failure_count <= prompt_retries:
        initial_s = _PROMPT_RETRY_S
    elif is_refusal:
        failure_count -= prompt_retries
    if is_refusal and failure.refused_s_max is not None:
        max_s = failure.refused_s_max
    wait_s = exponential_wait_s(failure_count, initial_s, max_s) * (0.5 + failure.jitter / 2)
    return max(wait_s, failure.retry_after_s or 0.0)


@dataclass(frozen=True, slots=True)
class FailureStreak:
    """A run of consecutive failures, with the time of the first and the error of the last."""

    failures: int
    error: str
    since_wall: float
    since_mono: float
    last_failure_wall: float
    is_refusal: bool = False
    """Whether the last failure was a refusal, which retrying alone will not fix."""
    silent_server: str = ""
    """The DNS server that did not respond the last time, if that was the cause."""
    next_step: str = ""
    """The next step that came with the last failure, if any."""
    is_cancelled: bool = False
    """Whether dnslb itself cancelled all these calls, so that nothing is known to be broken."""


def extend_streak(streak: FailureStreak | None, failure: Failure, now: Now) -> FailureStreak:
    """Return the streak extended by one failure, or a new streak if ``streak`` is None.

    A cancelled call shows nothing about the provider, so it never shares a streak with its errors.
    """
    if streak is not None and streak.is_cancelled != failure.is_cancelled:
        if failure.is_cancelled:
            return streak
        streak = None
    return FailureStreak(
        failures=1 if streak is None else streak.failures + 1,
        error=failure.sentence,
        since_wall=now.wall if streak is None else streak.since_wall,
        since_mono=now.mono if streak is None else streak.since_mono,
        last_failure_wall=now.wall,
        is_refusal=failure.kind == "refused",
        silent_server=failure.silent_server,
        next_step=failure.next_step if isinstance(failure, AdvisedFailure) else "",
        is_cancelled=failure.is_cancelled,
    )
