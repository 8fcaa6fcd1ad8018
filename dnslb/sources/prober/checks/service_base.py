"""What all service checks (``redis://``, ``smtp://``...) share.

Such an endpoint may name a port that speaks TLS or expects the PROXY protocol. Until some server of
the name has replied in the service's protocol, a server is therefore healthy if it accepts the
connection, and the result has a reason of the kind ``connect-only``.

Any reply in that protocol counts at once. Each check lists the errors that mean "cannot serve",
which fail it, and those that only refuse the login. Other errors pass with a notice.

A TLS scheme such as ``imaps`` first requires a handshake, with the name for SNI and no ALPN. The
server may demand a client certificate, so a TLS alert passes with a notice until a server of the
name has replied.
"""

import math
import socket
from collections.abc import Awaitable, Callable, Collection, Container
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.service_protocols import TLS_SERVICES
from dnslb.model.sanitize_text import sanitize_message
from dnslb.net.certificate_validity import Validity
from dnslb.net.clock import mono_s, wall_s
from dnslb.sources.prober.checks import proxy_header
from dnslb.sources.prober.checks.spoken_protocols import (
    ReplyHistory,
    SeenProtocolStore,
    ServerKey,
    server_key,
)
from dnslb.sources.prober.checks.unverified_tls import TlsRefused, UpgradableConnection
from dnslb.sources.prober.checks.web.check_services import CheckServices
from dnslb.sources.prober.result import (
    PASS_RESULT,
    CheckFailed,
    CheckResult,
    Progress,
    failed,
    inconclusive,
)

SOFT_TIMEOUT_FRACTION = 0.8
"""After this fraction of its timeout, a check gives up optional waits, such as for the server to
close the connection, so that they cannot make it time out.
"""

_QUOTE_LENGTH_MAX = 120
_MAIL_RELAY_PORT = 25
"""The port on which mail servers deliver to each other, usually whatever the certificate."""


class TlsPass(CheckResult):
    """A successful `CheckResult` that also carries the dates of the server's certificate."""

    certificate: Validity
    has_expired: bool


class Reply(NamedTuple):
    """The outcome of an exchange in which the server has spoken the service's protocol."""

    result: CheckResult = PASS_RESULT
    quit_message: bytes = b""
    """The message that ends the session."""


class Session(UpgradableConnection):
    """The connection of a service check."""

    def __init__(self, sock: socket.socket, monitor: Monitor, context: ServiceContext) -> None:
        super().__init__(sock)
        self.monitor = monitor
        self.context = context
        self.soft_deadline_mono = math.inf
        """The check's `soft_deadline`."""
        self.cancel_scope = trio.CancelScope()
        """The scope in which `run_exchange` runs the exchange."""
        self.fallback_outcome: Reply | None = None

    @property
    def server_name(self) -> str | None:
        """The name to send for SNI: one under which clients reach this server."""
        names = (name.partition(":")[0] for name in self.context.names)
        return next((name for name in names if "*" not in name), None)

    def require_more(self, timeout_result: CheckResult) -> None:
        """Note that the server speaks the protocol, and fail if it does not finish in time."""
        self.context.history_of(self.monitor).record_reply()
        self.cancel_scope.deadline = math.inf
        if self.context.progress is not None:
            self.context.progress.failure = timeout_result

    def set_fallback(self, reply: Reply) -> None:
        """Make ``reply`` the outcome unless the exchange returns before the soft deadline."""
        self.fallback_outcome = reply
        self.cancel_scope.deadline = self.soft_deadline_mono


type Exchange = Callable[[Session], Awaitable[Reply]]
"""Talks to a server. Raises `CheckFailed` if the server does not reply in the protocol."""


def quote_error(text: bytes) -> str:
    """Return a server's error message in a form that is safe to show."""
    return f'"{sanitize_message(text.decode(errors="replace"))[:_QUOTE_LENGTH_MAX]}"'


def tolerated_error(error: str) -> CheckResult:
    """Return the result for an error that does not show that the server cannot serve."""
    return CheckResult(True, Reason("service-error", error))


def _with_certificate(result: CheckResult, session: Session) -> CheckResult:
    """Add the certificate's dates to a pass, and a notice if it has expired."""
    certificate = session.certificate
    if not result.healthy or certificate is None or session.monitor.port == _MAIL_RELAY_PORT:
        return result
    has_expired = certificate.expires_wall <= wall_s()
    if has_expired and not result.reason.is_notice:
        result = tolerated_error(f'"{Reason("certificate-expired")}"')
    success = TlsPass(*result)
    success.certificate = certificate
    success.has_expired = has_expired
    return success


@dataclass(slots=True)
class ServerState:
    """The state that is kept between the checks of one service on one address and port."""

    login_refused_mono: float = -math.inf
    """When the server last refused a login, on trio's clock."""
    refusal_result: CheckResult = PASS_RESULT
    """The result of that login."""
    last_error_packet: bytes = b""
    """The most recent error packet from a MySQL server."""
    greeting_due_mono: float = -math.inf
    """When an SSH server may next be asked for its greeting, on trio's clock."""
    unfinished_session: Session | None = None
    """The connection of a check that timed out halfway through the protocol.

    The next check continues on it.
    """
    has_sent_login: bool = False
    """Whether the login request has already been sent on ``unfinished_session``."""
    has_sent_query: bool = False
    """Whether that login has succeeded, and the statement has been sent too."""
    lock: trio.Lock = field(default_factory=trio.Lock)
    """The lock that a check holds while it uses ``unfinished_session``."""

    def close(self) -> None:
        """Close ``unfinished_session``, if any.

        Any check that uses it must have been cancelled.
        """
        if self.unfinished_session is not None:
            self.unfinished_session.sock.close()
        self.unfinished_session = None
        self.has_sent_login = False
        self.has_sent_query = False


class ServerStates:
    """The `ServerState` of each checked server. It survives changes of a monitor's options."""

    def __init__(self, seen_protocols: SeenProtocolStore | None = None) -> None:
        self.seen_protocols = seen_protocols or SeenProtocolStore()
        self._states_by_server: dict[ServerKey, ServerState] = {}

    def state_for(self, monitor: Monitor) -> ServerState:
        key = server_key(monitor)
        if (state := self._states_by_server.get(key)) is None:
            state = self._states_by_server[key] = ServerState()
        return state

    def retain(self, host_ports: Container[tuple[str, int]]) -> None:
        """Forget all servers except those at the given addresses and ports."""
        for key in [key for key in self._states_by_server if key[:2] not in host_ports]:
            self._states_by_server.pop(key).close()

    def close(self) -> None:
        self.retain(())


class ServiceContext(NamedTuple):
    """The inputs of a service check or a DNS check besides its monitor; see `CheckContext`."""

    states: ServerStates
    names: Collection[str]
    services: CheckServices | None
    progress: Progress | None

    def history_of(self, monitor: Monitor) -> ReplyHistory:
        return ReplyHistory(self.states.seen_protocols, monitor, self.names)


def soft_deadline(monitor: Monitor) -> float:
    """Return the time by which a check that starts now should stop its optional waits."""
    return mono_s() + SOFT_TIMEOUT_FRACTION * monitor.time_limit_s


async def run_exchange(
    exchange: Exchange, session: Session, context: ServiceContext, deadline: float
) -> Reply:
    """Run a protocol exchange on an open connection, and return its outcome.

    Silence or a foreign response fails the check only if a server of the name has spoken the
    protocol; the module's docstring explains why.
    """
    history = context.history_of(session.monitor)
    failure = failed("no response in time")
    session.soft_deadline_mono = deadline
    session.cancel_scope = trio.CancelScope(deadline=math.inf if history.has_reply else deadline)
    with session.cancel_scope:
        try:
            session.fallback_outcome = await exchange(session)
        except CheckFailed as error:
            failure = error.result
            if session.fallback_outcome or failure.healthy is None:
                return Reply(failure)
    if session.fallback_outcome is not None:
        history.record_reply()
        return session.fallback_outcome
    await history.wait_for_peers(deadline)
    if history.has_reply:
        return Reply(failure)
    msg = failure.message
    if session.monitor.role is not None:
        return Reply(inconclusive(f"the role is unknown: the server has never spoken Redis: {msg}"))
    if session.is_encrypted:
        return Reply(tolerated_error(f'"{msg}" after the TLS handshake'))
    return Reply(CheckResult(True, Reason("connect-only", msg)))


async def _start_tls(session: Session, deadline: float) -> CheckResult | None:
    """Complete the handshake and return None, or else return the result of the check.

    A server that refuses it is not hung, and may serve clients that have a certificate.
    """
    if session.context.services is not None:
        await session.context.services.wait_turn()
    try:
        await session.start_tls(session.server_name)
    except TlsRefused as refusal:
        history = session.context.history_of(session.monitor)
        await history.wait_for_peers(deadline)
        if history.has_reply:
            return refusal.result
        return tolerated_error(f'"{refusal.result.message}"')
    except CheckFailed as failure:
        return failure.result
    return None


async def handshake_only(_session: Session) -> Reply:
    """The `Exchange` of a TLS service whose own protocol dnslb does not speak."""
    return Reply()


async def check(
    exchange: Exchange,
    monitor: Monitor,
    context: ServiceContext,
    *,
    may_idle: bool = False,
) -> CheckResult:
    """Connect, run ``exchange`` and close. The caller enforces the timeout.

    With ``may_idle``, a monitor that sets ``hold`` keeps its connection instead of saying goodbye.
    """
    deadline = soft_deadline(monitor)
    services = context.services
    wants_idle = may_idle and bool(monitor.hold)
    keep_open = wants_idle and services is not None and services.begin(monitor.port)
    try:
        session = Session(await proxy_header.connect(monitor), monitor, context)
    except CheckFailed as failure:
        return failure.result
    is_socket_kept = False
    try:
        if services is not None:
            services.connected()
        if monitor.service in TLS_SERVICES and (tls_result := await _start_tls(session, deadline)):
            return tls_result
        result, quit_message = await run_exchange(exchange, session, context, deadline)
        if services is not None and keep_open and result.healthy:
            services.keep(session.sock)
            is_socket_kept = True
        else:
            await session.close_gracefully(quit_message, deadline)
        return _with_certificate(result, session)
    finally:
        if not is_socket_kept:
            session.sock.close()
