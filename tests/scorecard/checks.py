"""A model of the health checks' sockets: idle connections, hung requests and TCP's retries."""

import errno
import math
from collections.abc import Collection
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from typing import Any

import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.cname import check_any_address
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.checks.web.http import evaluate_response, first_target
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, delayed_error_result
from tests.generated.io_doubles import FakeCheckBackend, _FakeCheck
from tests.scorecard.limiters import LIMITERS, Limiter
from tests.scorecard.request_log import RequestLog
from tests.scorecard.traffic import Traffic
from tests.scorecard.world import UNREACHABLE_STATES, World

SYN_RETRIES_S = (1, 3, 7, 15)
"""When Linux repeats a connection attempt that got no response."""
_REJECTION_S = 0.01
_REFUSED = delayed_error_result(errno.ECONNREFUSED)
_REDIRECT = CheckResult(False, Reason("status", status=302))
"""Only `RedirectedChecks` gets this result, and follows it."""
_DELAY_AND_RESULT_BY_STATE = {
    "up": (0.04, PASS_RESULT),
    "slow": (3.0, PASS_RESULT),
    "error": (0.01, CheckResult(False, Reason("status", status=502))),
    "503": (0.01, CheckResult(False, Reason("status", status=503))),
    "loop": (0.01, _REDIRECT),
    "redirect": (0.002, _REDIRECT),
    "refused": (0.001, _REFUSED),
    "hang": (math.inf, None),
    "silent": (math.inf, None),
}


@dataclass
class CheckedServers:
    """The servers as all members see them."""

    event_at: float
    traffic: Traffic | None
    limiter_name: str = ""
    world: World = field(default_factory=World)
    is_cut_off: bool = False
    requests: RequestLog = field(default_factory=RequestLog)
    _limiters_by_route: dict[tuple[str, str], Limiter] = field(default_factory=dict, init=False)
    """The limiter of each member and address. It outlasts a restart of the member."""

    def state(self, address: str, label: str) -> str:
        return "silent" if self.is_cut_off else self.world.state(address, label)

    def receive(self, member: str, address: str, at: float) -> int | None:
        """Count an HTTP request, and return the status with which a limiter rejects it, if any."""
        self.requests.add(member, address, at)
        if not self.limiter_name:
            return None
        limiter = self._limiters_by_route.setdefault(
            (member, address), LIMITERS[self.limiter_name]()
        )
        return None if limiter.admits(at) else limiter.status


@dataclass(eq=False, kw_only=True)
class _Request(_FakeCheck):
    monitor: Monitor
    label: str
    started_at: float = field(default_factory=trio.current_time)
    is_redirected: bool = False
    """Whether the web server responds with a redirect, whatever the state of the application."""


@dataclass(eq=False)
class _TargetCheck(_FakeCheck):
    """The check of a CNAME's target, which makes requests to the target's addresses."""

    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    def cancel(self) -> None:
        super().cancel()
        self.scope.cancel()


class ModelledChecks(FakeCheckBackend):
    def __init__(self, servers: CheckedServers, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._servers = servers
        self._idle_keys_by_address: dict[str, object] = {}
        self._next_change = trio.Event()

    def start(
        self, key: object, monitor: Monitor, names: Collection[str]
    ) -> _FakeCheck | CheckResult:
        if monitor.cname is not None:
            check = _TargetCheck(key)
            self._nursery.start_soon(self._check_cname_target, check, monitor)
        else:
            check = _Request(key, monitor=monitor, label=_label(monitor.host_header or ""))
            self._respond(check, check.started_at)
            if monitor.protocol == "tcp" and check.result is not None:
                return check.result
        self._active_checks.append(check)
        return check

    def on_change(self) -> None:
        """Let waiting requests and idle connections notice that the servers have changed."""
        for check in self._active_checks:
            if isinstance(check, _Request) and check.result is None and not check.is_cancelled:
                self._resume(check)
        for address in list(self._idle_keys_by_address):
            if self._servers.state(address, "") == "refused":
                # A check without a result reports a closed idle connection.
                key = self._idle_keys_by_address.pop(address)
                self._active_checks.append(_FakeCheck(key, trio.current_time()))
        self._next_change.set()
        self._next_change = trio.Event()
        self._wake()

    def _respond(self, request: _Request, at: float) -> None:
        """Set the result of a request that reaches its server at the time ``at``."""
        monitor, servers = request.monitor, self._servers
        state = servers.state(monitor.host, request.label)
        done_at = None
        if state not in UNREACHABLE_STATES and monitor.protocol == "tcp":
            state = "up"
        elif state not in UNREACHABLE_STATES:
            if status := self._send(request, at):
                request.result, request.due_at = _http_result(monitor, status), at + _REJECTION_S
                self._update_idle_connection(request, "error")
                return
            if request.is_redirected:
                state = "redirect"
            elif servers.traffic is not None and at >= servers.event_at:
                elapsed_s = at - servers.event_at
                done_at = servers.traffic.serve_check(monitor.host, request.label, elapsed_s)
                state = "error" if done_at is None else "up"
        delay_s, request.result = _DELAY_AND_RESULT_BY_STATE[state]
        request.due_at = at + delay_s if done_at is None else servers.event_at + done_at
        if monitor.protocol != "tcp":
            self._update_idle_connection(request, state)
            if state == "up":
                # dnslb needs the status to recognize a limiter's.
                request.result = _http_result(monitor, HTTPStatus.OK.value)

    def _send(self, request: _Request, at: float) -> int | None:
        """Connect and send an HTTP request once. Return the status of a limiter that rejects it."""
        was_sent, request.is_connected = request.is_connected, True
        has_timed_out = at > request.started_at + request.monitor.timeout_s
        if was_sent or has_timed_out:
            return None
        return self._servers.receive(self._agent, request.monitor.host, at)

    def _update_idle_connection(self, request: _Request, state: str) -> None:
        if state == "up" and request.monitor.hold:
            self._idle_keys_by_address[request.monitor.host] = request.key
        elif state != "refused":
            self._idle_keys_by_address.pop(request.monitor.host, None)

    def _resume(self, request: _Request) -> None:
        now = trio.current_time()
        retries = [request.started_at + delay_s for delay_s in SYN_RETRIES_S]
        if request.is_connected:
            self._respond(request, now)
        elif now <= retries[-1]:
            retry_at = next(at for at in retries if at >= now)
            if self._servers.limiter_name:
                self._nursery.start_soon(self._retry_connection, request, retry_at)
            else:
                self._respond(request, retry_at)

    async def _retry_connection(self, request: _Request, at: float) -> None:
        """Wait for TCP's retry, because a limiter needs its requests in the order of arrival."""
        await trio.sleep_until(at)
        if request.result is None and not request.is_cancelled:
            self._respond(request, at)
            self._wake()

    async def _check_cname_target(self, check: _TargetCheck, monitor: Monitor) -> None:
        """Resolve a target and choose among its addresses, both with the product's own code."""
        with check.scope:
            target = await self._target_resolver.lookup(monitor)
            if isinstance(target, CheckResult):
                check.result = target
            else:
                request = partial(self._request_from_target, check, _label(monitor.cname.name))
                check.result = await check_any_address(monitor, target, request)
            check.due_at = trio.current_time()
            self._wake()

    async def _request_from_target(
        self, check: _TargetCheck, label: str, monitor: Monitor
    ) -> CheckResult:
        request = _Request(check.key, monitor=monitor, label=label)
        self._respond(request, request.started_at)
        while True:
            check.is_connected |= request.is_connected
            if request.result is not None:
                await trio.sleep_until(request.due_at)
                return request.result
            await self._next_change.wait()
            self._resume(request)


def _http_result(monitor: Monitor, status: int) -> CheckResult:
    """Return what the product's own code makes of a response with this status."""
    ranges = zip(monitor.expect[::2], monitor.expect[1::2], strict=True)
    response = CheckResponse(status, is_expected=any(low <= status <= high for low, high in ranges))
    return evaluate_response(monitor, first_target(monitor), response, ())


def _label(name: str) -> str:
    return name.partition(".")[0]
