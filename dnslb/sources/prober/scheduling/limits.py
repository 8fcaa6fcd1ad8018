"""Limits on how often something may happen, and on how many checks may run at once."""

from collections.abc import Iterator
from dataclasses import dataclass

from dnslb.sources.prober.scheduling.fair_queue import FairQueue
from dnslb.sources.prober.scheduling.probe import NEVER, Probe

HANDSHAKES_MAX = 8
"""The most costly (TLS) checks to start per event loop iteration.

Checks that are still waiting for their handshake count against this limit.
"""


@dataclass(slots=True)
class RateLimiter:
    """Allows ``rate`` events per second, and saves up unused capacity for ``burst_s``."""

    rate: float
    burst_s: float = 0.0
    allowed_at: float = -NEVER
    """The earliest time at which the next event is allowed."""

    def consume(self, use_at: float) -> None:
        self.allowed_at = max(self.allowed_at, use_at - self.burst_s) + 1 / self.rate


class ConcurrencyLimiter:
    """Counts the checks in flight, and queues the probes that cannot start yet.

    TLS checks have their own queue, because `HANDSHAKES_MAX` also limits them.
    """

    def __init__(self, in_flight_max: int) -> None:
        if in_flight_max < 1:
            raise ValueError(f"concurrency must be at least 1, not {in_flight_max}")
        self.in_flight_max = in_flight_max
        self.in_flight_count = 0
        # The number of started checks that wait in `HandshakeLimiter`. The prober sets it.
        self.backlog = 0
        # The number of TLS checks that have been started in this event loop iteration.
        self.handshake_count = 0
        self._plain_queue = FairQueue()
        self._tls_queue = FairQueue()

    @property
    def is_overloaded(self) -> bool:
        """Whether TLS checks are queued for lack of capacity."""
        return bool(self._tls_queue.probes or self.backlog)

    @property
    def has_queued(self) -> bool:
        return bool(self._plain_queue.probes or self._tls_queue.probes)

    def can_dequeue(self) -> bool:
        """Return whether a queued probe can start in a new event loop iteration."""
        if self._plain_queue.probes or (self._tls_queue.probes and self.backlog < HANDSHAKES_MAX):
            return self.in_flight_count < self.in_flight_max
        return False

    def can_start(self, probe: Probe) -> bool:
        """Return whether a probe that has just come due can start.

        Queued probes go first. Otherwise, checks that hang could use up the limit forever.
        """
        queue = self._tls_queue if probe.may_use_tls else self._plain_queue
        return not queue.probes and self._has_capacity(queue)

    def enqueue(self, probe: Probe, *, is_urgent: bool) -> None:
        """Queue a probe; an urgent TLS check goes to the front."""
        queue = self._tls_queue if probe.may_use_tls else self._plain_queue
        queue.append(probe, probe.due_at)
        if is_urgent and probe.may_use_tls:
            queue.move_to_front(probe)

    def dequeue(self, *, prefers_tls: bool) -> Iterator[Probe]:
        """Yield the queued probes while there is room; the caller starts each before the next."""
        for queue in (self._plain_queue, self._tls_queue)[:: -1 if prefers_tls else 1]:
            while queue.probes and self._has_capacity(queue):
                if (probe := queue.pop()).state == "queued":
                    yield probe

    def take_infrequent(self) -> list[Probe]:
        """Remove and return the queued probes of infrequent page checks."""
        probes = [p for p in self._tls_queue.probes if p.is_infrequent and p.state == "queued"]
        for probe in probes:
            self._tls_queue.remove(probe)
        return probes

    def _has_capacity(self, queue: FairQueue) -> bool:
        has_cpu = queue is self._plain_queue or self.handshake_count + self.backlog < HANDSHAKES_MAX
        return has_cpu and self.in_flight_count < self.in_flight_max
