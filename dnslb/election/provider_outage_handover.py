"""Decides when a leader that cannot reach a DNS provider hands over, and to which member. No I/O.

The leader probes the providers in rounds. A provider counts as *lost* once it has failed in enough
consecutive rounds. A member qualifies as successor if it reaches a lost provider repeatedly during
that outage, and also reaches every provider that is not lost. Three rules keep the leadership from
flapping:

- The successor reaches strictly more providers than the leader, so a lasting fault never causes a
  handover back.
- The more often a provider has recovered recently, the longer an outage must last.
- Each handover doubles the wait before the next one, and the successor inherits that wait.
"""

import math
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass

from dnslb.model.election.successor_probe_messages import ProbeReply
from dnslb.net.backoff import Backoff

SUCCESSES_MIN = 2
SUCCESSES_MAX = 10
"""Bounds on how many probes in a row a member must pass to take over from a leader that cannot
reach a provider.

If N successes are required, the leader must have failed N + 1 probes. For a rate-limited provider,
one success fewer is required, because its probes are many seconds apart.
"""
RECOVERY_WINDOW_S = 600.0
BACKOFF_S_MAX = 600.0
_BACKOFF = Backoff(initial_s=30.0, max_s=BACKOFF_S_MAX, jitter=0.0)
_BACKOFF_RESET_S = 3 * BACKOFF_S_MAX
"""After this many seconds without a handover, the backoff resets to its first step."""


@dataclass(slots=True)
class ProviderOutage:
    """A series of consecutive probe rounds in which the leader could not reach one provider."""

    since_mono: float
    rounds: int = 0


class HandoverPolicy:
    """The leader's record of provider outages, and its backoff between handovers."""

    def __init__(self) -> None:
        self.outages: dict[str, ProviderOutage] = {}
        self._recovery_times: deque[float] = deque(maxlen=2 * (SUCCESSES_MAX - SUCCESSES_MIN))
        self._handover_count = 0
        self._last_handover_mono = -math.inf
        self._backoff_until_mono = -math.inf
        self._attempt_mono: dict[str, float] = {}
        """The time of the last handover attempt to each other member."""

    def record_failure(self, provider: str, round_began_mono: float) -> None:
        """Record a round of probes in which no call to the DNS provider succeeded."""
        self.outages.setdefault(provider, ProviderOutage(round_began_mono)).rounds += 1

    def record_success(self, provider: str, now_mono: float) -> None:
        """Record a call that reached the provider, which ends its outage."""
        if self.outages.pop(provider, None) is not None:
            self._recovery_times.append(now_mono)

    def record_handover(self, previous_count: int, now_mono: float) -> None:
        """Start the backoff after a handover from or to this member.

        ``previous_count`` is the number of recent handovers that preceded this one.
        """
        self._handover_count = max(previous_count, self.handover_count(now_mono)) + 1
        self._last_handover_mono = now_mono
        self._backoff_until_mono = now_mono + _BACKOFF.delay_s(self._handover_count, 0.0)

    def end_backoff(self) -> None:
        """Allow the next handover at once. The wait after that one still doubles."""
        self._backoff_until_mono = -math.inf

    def record_attempt(self, member: str, now: float) -> None:
        """Record the start of a leadership handover to ``member``.

        The wait before the next handover applies even if this one fails.
        """
        self.record_handover(0, now)
        # Drop old entries, because a Kubernetes replica has a new identity after each restart.
        times = {peer: ts for peer, ts in self._attempt_mono.items() if now - ts < _BACKOFF_RESET_S}
        self._attempt_mono = times | {member: now}

    def last_attempt_mono(self, member: str) -> float:
        """Return when a handover to ``member`` was last tried, so that members can take turns."""
        return self._attempt_mono.get(member, -math.inf)

    def handover_count(self, now_mono: float) -> int:
        """Return the number of handovers since the backoff was last reset."""
        return self._handover_count if now_mono - self._last_handover_mono < _BACKOFF_RESET_S else 0

    def is_backing_off(self, now_mono: float) -> bool:
        return now_mono < self._backoff_until_mono

    def successes_needed(self, now_mono: float) -> int:
        """Return how many consecutive probes a successor must pass at a provider that the leader
        cannot reach.
        """
        recovery_count = sum(now_mono - ts < RECOVERY_WINDOW_S for ts in self._recovery_times)
        return SUCCESSES_MIN + recovery_count // 2

    def failed_providers(self, now_mono: float) -> set[str]:
        """Return the providers whose outage has lasted long enough to justify a handover."""
        threshold = self.successes_needed(now_mono)
        return {provider for provider, outage in self.outages.items() if outage.rounds > threshold}

    def choose_successor(
        self,
        is_limited_by_provider: Mapping[str, bool],
        replies_by_peer: Mapping[str, ProbeReply],
        now: float,
    ) -> str | None:
        """Return the member to hand over to, or None if no member qualifies.

        If several qualify, the one that reaches the most providers wins. Tied members take turns
        in the order of ``replies_by_peer``, so that one that cannot take over does not block the
        others. ``is_limited_by_provider`` maps each provider to whether it has a rate limit; a
        provider missing from it was removed during the round.
        """
        if self.is_backing_off(now):
            return None
        failed_providers = self.failed_providers(now) & is_limited_by_provider.keys()
        reachable_providers = is_limited_by_provider.keys() - failed_providers
        min_successes = self.successes_needed(now)
        needed_by_provider = {
            p: min_successes - is_limited_by_provider[p] for p in failed_providers
        }
        gains = {
            member: sum(reply.successes.get(p, 0) >= n for p, n in needed_by_provider.items())
            for member, reply in replies_by_peer.items()
            if all(map(reply.successes.get, reachable_providers))
        }
        successor = max(
            gains, key=lambda peer: (gains[peer], -self.last_attempt_mono(peer)), default=None
        )
        return successor if successor is not None and gains[successor] else None
