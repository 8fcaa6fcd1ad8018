"""The ``ssh`` check, which tests the port, and now and then exchanges identification strings.

That exchange (RFC 4253, 4.2) ends before a login, which the server's defences count. SSHGuard
blocks a host for 15 of them in 30 minutes, and fail2ban's aggressive mode for five in ten. So:

- After a greeting, the check reads none for `GREETING_GAP_S`, for whichever name. Meanwhile it
  tests the port with a half-open connection, which sshd never sees.
- A check that times out leaves its connection to the next one, which notices a recovery at once
  and adds no load. That connection is replaced after `GREETING_GAP_S`.
- After any other failure, the next check connects again. No sshd has served that connection.
"""

import math
from functools import partial

from dnslb.model.checks.monitor import Monitor
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks import proxy_header, service_base, tcp
from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.service_base import Reply, ServerState, ServiceContext, Session
from dnslb.sources.prober.refusals import REFUSAL_GAP_S
from dnslb.sources.prober.result import PASS_RESULT, CheckFailed, CheckResult

GREETING_GAP_S = REFUSAL_GAP_S
"""This leaves room for restarts and ``dnslb check``, or for four agents with one source address."""

_BANNER_LINES_MAX = 50
# OpenSSH sends these lines when it throttles a client (MaxStartups, and since 9.8
# PerSourcePenalties). sshd is then running, and may well serve other clients.
_THROTTLE_MESSAGES = (b"Not allowed at this time", b"Exceeded MaxStartups")


async def check(monitor: Monitor, context: ServiceContext) -> CheckResult:
    """Run one check. The caller enforces the timeout."""
    deadline = service_base.soft_deadline(monitor)
    state = context.states.state_for(monitor)
    async with state.lock:
        try:
            if mono_s() >= state.greeting_due_mono:
                await _connect(state, monitor, context)
            if state.unfinished_session is None:
                (await tcp.connect(monitor.host, monitor.port, is_half_open=True)).close()
                # The greeting also counts for a name that has only this server in common.
                context.history_of(monitor).record_reply()
                return PASS_RESULT
        except CheckFailed as failure:
            return failure.result
        return await _await_greeting(state, state.unfinished_session, context, deadline)


async def _connect(state: ServerState, monitor: Monitor, context: ServiceContext) -> None:
    state.close()
    sock = await proxy_header.connect(monitor)
    tcp.enable_keepalive(sock)
    state.unfinished_session = Session(sock, monitor, context)
    state.greeting_due_mono = mono_s() + GREETING_GAP_S


async def _await_greeting(
    state: ServerState, session: Session, context: ServiceContext, deadline: float
) -> CheckResult:
    """Read the greeting and close the connection; if none comes, leave it to the next check."""
    if context.services is not None:
        context.services.connected()
    try:
        exchange = partial(_finish_session, state)
        reply = await service_base.run_exchange(exchange, session, context, deadline)
        if state.unfinished_session is None:
            await session.close_gracefully(reply.quit_message, deadline)
        return reply.result
    finally:
        if state.unfinished_session is None:
            session.sock.close()


async def _finish_session(state: ServerState, session: Session) -> Reply:
    try:
        reply = await _read_greeting(session)
    except CheckFailed:
        state.unfinished_session = None
        state.greeting_due_mono = -math.inf
        raise
    state.unfinished_session = None
    state.greeting_due_mono = mono_s() + GREETING_GAP_S
    return reply


async def _read_greeting(connection: Connection) -> Reply:
    for _ in range(_BANNER_LINES_MAX):  # other lines may precede the server's version string
        line = await connection.read_line()
        if line.startswith((b"SSH-2.0-", b"SSH-1.99-")):
            return Reply(quit_message=b"SSH-2.0-dnslb\r\n")
        if line in _THROTTLE_MESSAGES:
            return Reply()
    raise unexpected("SSH")
