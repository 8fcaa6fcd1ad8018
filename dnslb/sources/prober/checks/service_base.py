"""What all service checks (``redis://``, ``smtp://``...) share.

Releases up to 0.3.0 only connected to these endpoints, so a working configuration may point them at
a port that speaks TLS or expects the PROXY protocol. A failed exchange therefore counts only once
this process has completed one with that server. Until then the endpoint is healthy if it accepts
the connection, and the result has a reason of the kind ``connect-only``.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Container
from dataclasses import dataclass, field

import trio

from dnslb.model.check_failure_reason import Reason
from dnslb.model.monitor import Monitor
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks import proxy_header
from dnslb.sources.prober.checks.buffered_connection import Connection
from dnslb.sources.prober.checks.http import CheckServices
from dnslb.sources.prober.result import SUCCESS, CheckFailed, CheckResult

TIMEOUT_SHARE = 0.8
"""After this fraction of its timeout, a check gives up optional waits, such as for the server to
close the connection, so that they cannot make it time out.
"""

Exchange = Callable[[Connection], Awaitable[bytes]]
"""Talks to a server and returns the goodbye message to send. Raises `CheckFailed`."""


@dataclass(slots=True)
class ServerState:
    """The state that is kept between the checks of one service on one address and port."""

    has_completed: bool = False
    """Whether a check has ever completed the service's protocol with this server, rather than only
    connecting.
    """
    refused_at: float = -math.inf
    """When the server last refused a login, on trio's clock."""
    last_error: bytes = b""
    """The most recent error packet from a MySQL server."""
    unfinished: Connection | None = None
    """The connection of a check that timed out halfway through the protocol.

    The next check continues on it.
    """
    has_sent_login: bool = False
    """Whether the login request has already been sent on the ``unfinished`` connection."""
    lock: trio.Lock = field(default_factory=trio.Lock)
    """The lock that a check holds while it uses the ``unfinished`` connection."""

    def close(self) -> None:
        """Close the ``unfinished`` connection, if any.

        Any check that uses it must have been cancelled.
        """
        if self.unfinished is not None:
            self.unfinished.sock.close()
        self.unfinished, self.has_sent_login = None, False


class ServerStates:
    """The `ServerState` of each checked server. It survives changes of a monitor's options."""

    def __init__(self) -> None:
        self._states: dict[tuple[str, int, str | None], ServerState] = {}

    def of(self, monitor: Monitor) -> ServerState:
        key = monitor.host, monitor.port, monitor.service
        if (state := self._states.get(key)) is None:
            state = self._states[key] = ServerState()
        return state

    def retain(self, places: Container[tuple[str, int]]) -> None:
        """Forget all servers except those at the given addresses and ports."""
        for key in [key for key in self._states if key[:2] not in places]:
            self._states.pop(key).close()

    def close(self) -> None:
        self.retain(())


def soft_deadline(monitor: Monitor) -> float:
    """Return the time by which a check that starts now should stop its optional waits."""
    return mono_s() + TIMEOUT_SHARE * monitor.timeout_s


async def judge(
    state: ServerState, until: float, exchange: Callable[[], Awaitable[CheckResult]]
) -> CheckResult:
    """Run a protocol exchange on an open connection, and return the check's result.

    A failed exchange fails the check only if an exchange with this server has succeeded before.
    Until then, the check passes as ``connect-only``; the module's docstring explains why.
    """
    why = "no response in time"
    with trio.CancelScope(deadline=math.inf if state.has_completed else until):
        try:
            result = await exchange()
        except CheckFailed as failure:
            if state.has_completed or failure.result.healthy is None:
                return failure.result
            why = failure.result.message
        else:
            state.has_completed = True
            return result
    return CheckResult(True, Reason("connect-only", why))


async def check(
    exchange: Exchange,
    monitor: Monitor,
    states: ServerStates,
    keeper: CheckServices | None,
    *,
    may_idle: bool = False,
) -> CheckResult:
    """Connect, run ``exchange`` and close. The caller enforces the timeout.

    With ``may_idle``, a monitor that sets ``hold`` keeps its connection instead of saying goodbye.
    """
    until = soft_deadline(monitor)
    keeps = may_idle and bool(monitor.hold) and keeper is not None and keeper.begin(monitor.port)
    try:
        connection = Connection(await proxy_header.connect(monitor))
    except CheckFailed as failure:
        return failure.result
    goodbye = b""

    async def talk() -> CheckResult:
        nonlocal goodbye
        goodbye = await exchange(connection)
        return SUCCESS

    is_kept = False
    try:
        if keeper is not None:
            keeper.connected()
        result = await judge(states.of(monitor), until, talk)
        if keeper is not None and keeps and result.healthy:
            keeper.keep(connection.sock)
            is_kept = True
        else:
            await connection.close_politely(goodbye, until)
        return result
    finally:
        if not is_kept:
            connection.sock.close()
