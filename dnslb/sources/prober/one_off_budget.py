"""Slows the website requests of ``dnslb check`` and ``init`` down once an address rejects one.

Until then, they are not paced. A 403, 429 or 503 is *tested*, while the address gets no other
request: the rejected request is repeated after a pause, and then one that was admitted earlier.

| the repeat          | the earlier request | conclusion                                           |
|---------------------|---------------------|------------------------------------------------------|
| gets another status |                     | a limiter: the address gets the agents' rate         |
| gets the same       | is now rejected too | a ban: the same, after `QUIET_S` without any request |
| gets the same       | is still admitted   | the website's own response                           |

Hundreds of websites may return such a status by themselves. Until a limiter is confirmed, only the
first, second, fourth, eighth and so on are therefore repeated. The others need only the second
step, which one admitted request settles for all that were rejected before it.

If the address has rejected several requests and admitted none, an earlier command may have caused a
ban. That ban is *presumed*, and the repeat follows `QUIET_S`. `limiter_rules.py` says which
status is then the websites' own.

With a limiter, ``init`` can take several minutes for ten names. ``check`` skips the websites that
it does not reach within its time limit. Both warn about the limiter.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

import trio

from dnslb.model.balancers.auto_checks.rates import WEBSITE_REQUESTS_PER_S
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.web.check_services import Pace, unpaced
from dnslb.sources.prober.limiter_rules import (
    PAUSE_S,
    QUIET_AFTER_COUNT,
    QUIET_S,
    REJECTION_STATUSES,
    is_own_status,
)


@dataclass(frozen=True, slots=True)
class _Request[T]:
    send: Callable[[Pace], Awaitable[T]]
    status_of: Callable[[T], int]


@dataclass(slots=True)
class _Address:
    lock: trio.Lock = field(default_factory=trio.Lock)
    """Held during a test and, behind a limiter, during each request."""
    test_count: int = 0
    """How many rejections are being tested, or wait for ``lock`` to be tested."""
    next_turn_at: float = -math.inf
    limiter_status: int = 0
    is_ban_presumed: bool = False
    """Whether ``limiter_status`` only stands for an address that has rejected every request."""
    has_had_quiet: bool = False
    admitted_request: _Request[Any] | None = None
    """The latest request that was admitted."""
    admitted_at: float = -math.inf
    """When a repeat of ``admitted_request`` last started that was admitted too."""
    rejection_counts: Counter[int] = field(default_factory=Counter)

    async def take_turn(self) -> None:
        turn_at = max(mono_s(), self.next_turn_at)
        self.next_turn_at = turn_at + 1 / WEBSITE_REQUESTS_PER_S
        await trio.sleep_until(turn_at)

    def pause(self, duration_s: float) -> None:
        self.next_turn_at = max(self.next_turn_at, mono_s() + duration_s)

    def rejects_everything(self, status: int) -> bool:
        """Return whether a ban may have begun before the first request. None returns 503."""
        is_repeated = self.rejection_counts[status] >= QUIET_AFTER_COUNT
        is_ban_status = not is_own_status(status, after_pause_s=PAUSE_S)
        return is_repeated and is_ban_status and self.admitted_request is None

    def confirm_limiter(self, status: int) -> None:
        self.limiter_status = status
        self.is_ban_presumed = False


class OneOffBudget:
    """Sends requests, each when it has one of ``slots`` and its address may get it.

    A request that would have to wait beyond ``deadline`` is left out.
    """

    def __init__(self, slots: trio.CapacityLimiter, deadline: float = math.inf) -> None:
        self._slots = slots
        self._deadline = deadline
        self._addresses: defaultdict[str, _Address] = defaultdict(_Address)

    def limiter_status(self, host: str) -> int:
        """Return the status code of a confirmed limiter or a presumed ban; 0 without one."""
        return self._addresses[host].limiter_status

    def is_ban_presumed(self, host: str) -> bool:
        return self._addresses[host].is_ban_presumed

    def confirm_limiter(self, host: str, status: int) -> None:
        self._addresses[host].confirm_limiter(status)

    async def send[T](
        self,
        host: str,
        send: Callable[[Pace], Awaitable[T]],
        status_of: Callable[[T], int],
        *,
        is_optional: bool = False,
    ) -> T | None:
        """Return the last response to the request that ``send`` makes; None if it was left out.

        ``send`` must await its argument before each HTTP request, and may be called again later.
        ``status_of`` returns the status code of a response, or 0 to have it accepted as it is.
        A request that ``is_optional`` is left out behind a limiter, whose turns others need.
        """
        address = self._addresses[host]
        request = _Request(send, status_of)
        response = await self._send_once(address, request, is_optional=is_optional)
        if response is None:
            return None
        status = status_of(response)
        if status not in REJECTION_STATUSES:
            if 0 < status < HTTPStatus.INTERNAL_SERVER_ERROR:
                address.admitted_request = request
            return response
        address.test_count += 1
        try:
            return await self._handle_rejection(address, request, response)
        finally:
            address.test_count -= 1

    async def _handle_rejection[T](
        self, address: _Address, request: _Request[T], rejection: T
    ) -> T:
        """Run as much of the test as this rejection needs, and return the latest response."""
        status = request.status_of(rejection)
        rejected_at = mono_s()
        address.rejection_counts[status] += 1
        is_repeated = address.rejection_counts[status].bit_count() == 1
        if not is_repeated:
            async with address.lock:
                pass  # Queue again behind later rejections, whose tests may confirm a limiter.
        async with address.lock:
            if is_repeated or address.limiter_status:
                return await self._test(address, request, rejection)
            is_cleared = address.admitted_at > rejected_at
            if is_cleared or not self._has_time(address):
                return rejection
            if await self._is_banned(address, status):
                return await self._wait_out_ban(address, request, rejection)
            return rejection

    async def _send_once[T](
        self, address: _Address, request: _Request[T], *, is_optional: bool
    ) -> T | None:
        while not address.limiter_status:
            async with self._slots:
                # The lock shows no test, because the waiting requests pass it to each other.
                if not (address.test_count or address.limiter_status):
                    return await request.send(unpaced)
            async with address.lock:
                pass  # Wait for the test, without the slot that other addresses need.
        if is_optional:
            return None
        async with address.lock:
            if not self._has_time(address):
                return None
            response: T = await self._send_in_turn(address, request)
            return response

    async def _test[T](self, address: _Address, request: _Request[T], rejection: T) -> T:
        """Find out whether a limiter has rejected ``request``, and return its latest response."""
        status = request.status_of(rejection)
        if not address.limiter_status:
            address.pause(PAUSE_S)
        response = await self._repeat(address, request, rejection)
        if request.status_of(response) != status or not self._has_time(address):
            return response
        if await self._is_banned(address, status):
            return await self._wait_out_ban(address, request, response)
        if address.rejects_everything(status) and not address.has_had_quiet:
            return await self._presume_ban(address, request, response)
        return response

    async def _presume_ban[T](self, address: _Address, request: _Request[T], rejection: T) -> T:
        if not address.limiter_status:
            address.limiter_status = request.status_of(rejection)
            address.is_ban_presumed = True
        response = await self._wait_out_ban(address, request, rejection)
        has_outlasted_quiet = self._has_time(address) and address.is_ban_presumed
        if has_outlasted_quiet and is_own_status(address.limiter_status, after_pause_s=QUIET_S):
            address.limiter_status = 0
            address.is_ban_presumed = False
        return response

    async def _is_banned(self, address: _Address, status: int) -> bool:
        """Return whether the admitted request now gets ``status`` too, which confirms a limiter."""
        request = address.admitted_request
        if request is None:
            return False
        started_at = mono_s()
        # Without a limiter, this reserves no turn, which would slow the whole command down.
        await trio.sleep_until(max(started_at, address.next_turn_at))
        async with self._slots:
            response = await request.send(address.take_turn if address.limiter_status else unpaced)
        if request.status_of(response) != status:
            address.admitted_at = started_at
            return False
        address.confirm_limiter(status)
        return True

    async def _wait_out_ban[T](self, address: _Address, request: _Request[T], rejection: T) -> T:
        if address.has_had_quiet:
            return rejection  # The ban outlasts any command.
        address.has_had_quiet = True
        address.pause(QUIET_S)
        return await self._repeat(address, request, rejection)

    async def _repeat[T](self, address: _Address, request: _Request[T], rejection: T) -> T:
        """Return the new response if there is time for one. Another status confirms a limiter."""
        if not self._has_time(address):
            return rejection
        response = await self._send_in_turn(address, request)
        status, new_status = request.status_of(rejection), request.status_of(response)
        if new_status not in (0, status):
            # A failed application returns 503 too, and a ban may have begun since.
            is_banned = (
                status == HTTPStatus.SERVICE_UNAVAILABLE and new_status in REJECTION_STATUSES
            )
            address.confirm_limiter(new_status if is_banned else status)
        return response

    def _has_time(self, address: _Address) -> bool:
        return address.next_turn_at < self._deadline

    async def _send_in_turn[T](self, address: _Address, request: _Request[T]) -> T:
        # This wait must not count towards the request's timeout.
        await trio.sleep_until(max(mono_s(), address.next_turn_at))
        async with self._slots:
            return await request.send(address.take_turn)
