"""A model of HTTP checks that follow redirects, and so send several requests each.

The product's own code reads each response, decides whether to follow it, and gives the next request
its turn. Only the connection is a model.
"""

import math
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any
from unittest import mock

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.codec import CheckExchange, CheckResponse
from dnslb.sources.prober.prober import _take_redirect_turn
from dnslb.sources.prober.result import CheckFailed, CheckResult
from tests.generated.io_doubles import _FakeCheck
from tests.scorecard.checks import SYN_RETRIES_S, ModelledChecks, _label, _Request

_BODY = "<html>A website</html>"


@dataclass(eq=False)
class _FollowingCheck:
    """A `RunningCheck` that consists of one request after another."""

    key: object
    backend: RedirectedChecks
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    due_at: float = math.inf
    result: CheckResult | None = None
    failure_so_far: CheckResult | None = None
    is_connected: bool = False
    request_count: int = 0
    _waits: list[tuple[float, float]] = field(default_factory=list)
    """When each wait for a turn begins and ends."""

    @property
    def is_cancelled(self) -> bool:
        return self.scope.cancel_called

    @property
    def delayed_s(self) -> float:
        now = trio.current_time()
        return sum(min(end, now) - start for start, end in self._waits)

    def cancel(self) -> None:
        self.scope.cancel()

    async def wait_for_turn(self) -> None:
        turn_at, now = _take_redirect_turn(self.key), trio.current_time()
        if turn_at is not None and turn_at > now:
            self._waits.append((now, turn_at))
            await trio.sleep_until(turn_at)


class RedirectedChecks(ModelledChecks):
    """Checks of websites whose web server redirects before the application gets the request.

    Use it within `modelled_requests`.
    """

    def __init__(self, redirect_count: int, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._redirect_count = redirect_count

    def start(
        self, key: object, monitor: Monitor, names: Collection[str]
    ) -> _FakeCheck | _FollowingCheck | CheckResult:
        if monitor.protocol == "tcp":
            return super().start(key, monitor, names)
        check = _FollowingCheck(key, self)
        self._nursery.start_soon(self._run, check, monitor, names)
        self._active_checks.append(check)
        return check

    async def _run(self, check: _FollowingCheck, monitor: Monitor, names: Collection[str]) -> None:
        with check.scope:
            check.result = await http.check(monitor, names=names, services=check)
            check.due_at = trio.current_time()
            self._wake()

    async def send(
        self, check: _FollowingCheck, monitor: Monitor, hop: http.RequestTarget
    ) -> CheckResponse:
        """Send a check's next request, and return the response. Raises `CheckFailed`."""
        if hop.is_redirect:
            await check.wait_for_turn()
        check.request_count += 1
        request = _Request(
            check.key,
            monitor=monitor,
            label=_label(monitor.host_header or ""),
            is_redirected=check.request_count <= self._redirect_count,
        )
        result = await self._await_result(check, request)
        if not (result.healthy or result.http_status):
            raise CheckFailed(result)
        # The web server redirects to a longer path, and a looping application to the same one.
        target = hop.new_request_target()
        path = target.partition("?")[0]
        location = f"{path}next/" if request.is_redirected else target
        exchange = CheckExchange(target, hop.authority, monitor, False)
        response = exchange.receive(_encode_response(result.http_status or HTTPStatus.OK, location))
        assert response is not None
        return response

    async def _await_result(self, check: _FollowingCheck, request: _Request) -> CheckResult:
        retries = [request.started_at + delay_s for delay_s in SYN_RETRIES_S]
        while True:
            self._respond(request, trio.current_time())
            check.is_connected = request.is_connected
            if request.result is not None:
                await trio.sleep_until(request.due_at)
                return request.result
            if request.is_connected:
                await self._next_change.wait()
            else:
                await trio.sleep_until(retries.pop(0) if retries else math.inf)


def _encode_response(status: int, location: str) -> bytes:
    head = f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\nContent-Length: {len(_BODY)}\r\n"
    if status == HTTPStatus.FOUND:
        head += f"Location: {location}\r\n"
    return f"{head}\r\n{_BODY}".encode()


@contextmanager
def modelled_requests() -> Iterator[None]:
    """Let the product's HTTP check send its requests to `RedirectedChecks`."""

    async def send_request(
        monitor: Monitor, hop: http.RequestTarget, _: object, check: _FollowingCheck
    ) -> CheckResponse:
        return await check.backend.send(check, monitor, hop)

    with mock.patch.object(http, "send_request", send_request):
        yield
