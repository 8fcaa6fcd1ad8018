"""Adapts the number of concurrent https checks to the capacity of this machine and the servers.

A TLS handshake costs milliseconds of CPU at both ends. If more were started than can finish in
time, all of them would time out and none would ever succeed.
"""

import math
from collections.abc import Container
from typing import NamedTuple

import trio

from dnslb.model.checks.monitor import HostPort
from dnslb.net.clock import mono_s

CONCURRENCY_MIN = 32
CONCURRENCY_MAX = 10_000
FAST_GROWTH_STEP = 0.5
"""How much the concurrency limit grows with each timely response.

Faster growth would overshoot before the first late response arrives.
"""
SLOW_GROWTH_STEP = 8.0
"""How much the concurrency limit grows per round trip once an overload is near.

That is the case when the limit is above half of its value at the last overload.
"""
LATE_SCORE_MAX = 3.0
LATE_SCORE_DECREMENT = 0.125
"""The amount by which each timely response reduces the count of late responses.

The concurrency limit is halved when that count reaches `LATE_SCORE_MAX`. The reduction keeps a few
hanging servers from throttling the checks of all others.
"""
BASELINE_DRIFT = 1.0001
"""An endpoint's baseline latency is its fastest response, multiplied by this factor for each slower
response since. An old best time is thus slowly forgotten.
"""
HUNG_AFTER_S = 1.0
HUNG_FACTOR = 3.0
"""A request hangs after `HUNG_AFTER_S`, and this many times its server's current response time."""
_HUNG_POLL_S = 0.2


class AdmittedRequest(NamedTuple):
    """An https request in flight that counts against the concurrency limit of
    `HandshakeLimiter`.
    """

    server: HostPort
    began_at: float
    timeout_s: float


class _Response(NamedTuple):
    ended_at: float
    duration_s: float


class HandshakeLimiter:
    """Adaptive concurrency limit and CPU scheduling for TLS handshakes.

    `wait_for_cpu_turn` admits one task per event loop iteration, so that a handshake delays only
    the next handshake.

    `admit` and `release` limit how many requests wait for their servers. The limit grows while
    responses are timely, and is halved when several are late. A response is late if it takes at
    least half of its timeout and twice the endpoint's baseline latency. Unreachable hosts do not
    count, because `admit` is called after connecting. Requests that hang stop counting, because
    one hung server would otherwise fill the limit, and delay the checks of all servers.
    """

    def __init__(self) -> None:
        self._lock = trio.Lock()
        self._slots = trio.CapacityLimiter(CONCURRENCY_MIN)
        self._limit = float(CONCURRENCY_MIN)
        self._known_good_limit = math.inf
        self._halved_at = -math.inf
        self._late_score = 0.0
        self._baseline_s: dict[HostPort, float] = {}
        self._latest_responses: dict[HostPort, _Response] = {}
        self._requests_by_borrower: dict[object, AdmittedRequest] = {}
        self._next_hung_scan_at = -math.inf
        # Keeps the waiting requests in order. Only the first of them looks for hung ones.
        self._slot_queue = trio.Lock()

    @property
    def is_busy(self) -> bool:
        """Whether any task is queued in `wait_for_cpu_turn`."""
        return self._lock.locked() and self._lock.statistics().tasks_waiting > 0

    @property
    def backlog(self) -> int:
        """The number of checks that are waiting in `wait_for_cpu_turn` or `admit`."""
        waiter_count = self._lock.statistics().tasks_waiting if self._lock.locked() else 0
        if self._slot_queue.locked():
            waiter_count += 1 + self._slot_queue.statistics().tasks_waiting
        return waiter_count

    async def wait_for_cpu_turn(self) -> None:
        """Wait for a turn to do CPU-intensive work; one task runs per event loop iteration."""
        # Passing through the lock is enough: its release wakes the next task only in the next
        # iteration of the event loop.
        async with self._lock:
            pass

    def retain_baselines(self, servers: Container[HostPort]) -> None:
        """Forget the baseline latencies of all targets that are not in ``servers``."""
        self._baseline_s = {addr: s for addr, s in self._baseline_s.items() if addr in servers}
        self._latest_responses = {addr: self._latest_responses[addr] for addr in self._baseline_s}

    async def admit(self, borrower: object, server: HostPort, timeout_s: float) -> AdmittedRequest:
        """Wait until the limit admits another request. The caller must then call `release`."""
        if self._slots.available_tokens > 0 and not self._slot_queue.locked():
            await self._slots.acquire_on_behalf_of(borrower)
        else:
            await self._wait_for_slot(borrower)
        request = AdmittedRequest(server, mono_s(), timeout_s)
        self._requests_by_borrower[borrower] = request
        return request

    async def _wait_for_slot(self, borrower: object) -> None:
        async with self._slot_queue:
            while True:
                with trio.move_on_at(self._next_hung_scan_at):
                    await self._slots.acquire_on_behalf_of(borrower)
                    return
                self._free_slots_of_hung_requests()

    def _free_slots_of_hung_requests(self) -> None:
        now = mono_s()
        self._next_hung_scan_at = now + _HUNG_POLL_S
        for borrower, request in list(self._requests_by_borrower.items()):
            if now - request.began_at >= self._hung_after_s(request.server, now):
                self._free_slot(borrower)

    def _hung_after_s(self, server: HostPort, now: float) -> float:
        response = self._latest_responses.get(server)
        if response is None or now - response.ended_at >= HUNG_AFTER_S:
            return HUNG_AFTER_S
        # An overloaded server keeps responding, and needs the limit.
        return max(HUNG_AFTER_S, HUNG_FACTOR * response.duration_s)

    def _free_slot(self, borrower: object) -> None:
        if self._requests_by_borrower.pop(borrower, None) is not None:
            self._slots.release_on_behalf_of(borrower)

    def release(self, borrower: object, request: AdmittedRequest, delayed_s: float) -> None:
        """Finish a request, and adjust the concurrency limit according to the request's latency.

        ``delayed_s`` is how long the response went unread because dnslb was busy; it is subtracted
        from the latency.
        """
        self._free_slot(borrower)
        now = mono_s()
        latency_s = now - request.began_at - delayed_s
        usual_s = self._baseline_s.get(request.server, 0.0)
        has_responded = latency_s < 0.9 * request.timeout_s
        if has_responded:
            self._latest_responses[request.server] = _Response(now, now - request.began_at)
            self._baseline_s[request.server] = min(latency_s, usual_s * BASELINE_DRIFT or latency_s)
        if has_responded and latency_s < max(request.timeout_s / 2, 2 * usual_s):
            self._late_score = max(0.0, self._late_score - LATE_SCORE_DECREMENT)
            is_proven = self._limit < self._known_good_limit
            self._limit += FAST_GROWTH_STEP if is_proven else SLOW_GROWTH_STEP / self._limit
        # Count a late response only if its request began after the concurrency limit was last
        # halved. Earlier requests were part of the overload that has already been handled.
        elif request.began_at > self._halved_at:
            self._late_score += 1
        if self._late_score >= LATE_SCORE_MAX:
            self._halved_at = now
            self._late_score = 0.0
            self._limit /= 2
            self._known_good_limit = self._limit
        self._limit = min(max(self._limit, CONCURRENCY_MIN), CONCURRENCY_MAX)
        if self._slots.total_tokens != int(self._limit):
            self._slots.total_tokens = int(self._limit)
