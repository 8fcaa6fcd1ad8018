"""Slows the website requests of ``dnslb check`` and ``init`` down once an address rejects one.

Until then, they are not paced. A 403, 429 or 503 is *tested*, while the address gets no other
request: the rejected request is repeated after a pause, and then one that was admitted earlier.

| the repeat          | the earlier request | conclusion                                           |
|---------------------|---------------------|------------------------------------------------------|
| gets another status |                     | a limiter: the address gets the agents' rate         |
| gets the same       | is now rejected too | a ban: the same, after `QUIET_S` without any request |
| gets the same       | is still admitted   | the website's own response                           |
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TypeVar

import trio

from dnslb.model.balancers.auto_checks import WEBSITE_REQUESTS_PER_S
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.web.http import Pace, unpaced
from dnslb.sources.prober.scheduling.request_budget import PAUSE_S, QUIET_S

REJECTION_STATUSES = (403, 429, 503)
TESTS_MAX = 3
"""After this many tests of a status have found no limiter, it is taken for the websites' own."""

T = TypeVar("T")


@dataclass(slots=True)
class _Address:
    lock: trio.Lock = field(default_factory=trio.Lock)
    """Held during a test and, behind a limiter, during each request."""
    next_turn_at: float = -math.inf
    limiter_status: int = 0
    has_had_quiet: bool = False
    repeat_admitted: Callable[[], Awaitable[int]] | None = None
    """Repeats the latest request that was admitted, and returns its status code."""
    failed_test_counts: Counter[int] = field(default_factory=Counter)

    async def take_turn(self) -> None:
        turn_at = max(mono_s(), self.next_turn_at)
        self.next_turn_at = turn_at + 1 / WEBSITE_REQUESTS_PER_S
        await trio.sleep_until(turn_at)

    def pause(self, duration_s: float) -> None:
        self.next_turn_at = max(self.next_turn_at, mono_s() + duration_s)


class OneOffBudget:
    """Sends requests, each when it has one of ``slots`` and its address may get it.

    A request that would have to wait beyond ``deadline`` is left out.
    """

    def __init__(self, slots: trio.CapacityLimiter, deadline: float = math.inf) -> None:
        self._slots = slots
        self._deadline = deadline
        self._addresses: defaultdict[str, _Address] = defaultdict(_Address)

    def limiter_status(self, host: str) -> int:
        """Return the status code with which a confirmed limiter rejects requests; 0 without one."""
        return self._addresses[host].limiter_status

    def confirm_limiter(self, host: str, status: int) -> None:
        self._addresses[host].limiter_status = status

    async def send(
        self, host: str, request: Callable[[Pace], Awaitable[T]], status_of: Callable[[T], int]
    ) -> T | None:
        """Return the last response to ``request``; None if it was left out.

        ``request`` must await its argument before each HTTP request, and may be called again later.
        ``status_of`` returns the status code of a response, or 0 to have it accepted as it is.
        """
        address = self._addresses[host]

        async def repeat() -> int:
            return status_of(await self._send_in_turn(address, request))

        response = await self._send_once(address, request)
        if response is None:
            return None
        status = status_of(response)
        if status not in REJECTION_STATUSES:
            if 0 < status < 500:
                address.repeat_admitted = repeat
            return response
        async with address.lock:
            if address.failed_test_counts[status] >= TESTS_MAX:
                return response
            return await self._test(address, request, status_of, response)

    async def _send_once(
        self, address: _Address, request: Callable[[Pace], Awaitable[T]]
    ) -> T | None:
        while not address.limiter_status:
            async with self._slots:
                if not (address.lock.locked() or address.limiter_status):
                    return await request(unpaced)
            async with address.lock:
                pass  # Wait for the test, without the slot that other addresses need.
        async with address.lock:
            return await self._send_in_turn(address, request) if self._has_time(address) else None

    async def _test(
        self,
        address: _Address,
        request: Callable[[Pace], Awaitable[T]],
        status_of: Callable[[T], int],
        rejection: T,
    ) -> T:
        """Find out whether a limiter has rejected ``request``, and return its latest response."""
        status = status_of(rejection)
        if not address.limiter_status:
            address.pause(PAUSE_S)
        if not self._has_time(address):
            return rejection
        response = await self._send_in_turn(address, request)
        if status_of(response) != status:
            if status_of(response):
                address.limiter_status = status
            return response
        if address.repeat_admitted is None or await address.repeat_admitted() != status:
            address.failed_test_counts[status] += 1
            return response
        address.limiter_status = status
        if address.has_had_quiet:
            address.failed_test_counts[status] += 1  # The ban outlasts any command.
            return response
        address.has_had_quiet = True
        address.pause(QUIET_S)
        return await self._send_in_turn(address, request) if self._has_time(address) else response

    def _has_time(self, address: _Address) -> bool:
        return address.next_turn_at < self._deadline

    async def _send_in_turn(self, address: _Address, request: Callable[[Pace], Awaitable[T]]) -> T:
        # This wait must not count towards the request's timeout.
        await trio.sleep_until(max(mono_s(), address.next_turn_at))
        async with self._slots:
            return await request(address.take_turn)
