"""One-off conversations with a server, by which ``dnslb init`` and ``dnslb check`` recognize it."""

import contextlib
import math
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks import proxy_header, tls
from dnslb.sources.prober.checks.buffered_connection import Connection
from dnslb.sources.prober.checks.services import mysql
from dnslb.sources.prober.checks.tcp_script import quit_message_for
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckFailed, CheckResult

CONNECT_TIMEOUT_S = 3.0
LOGIN_TIMEOUT_S = 2.0


class ResponseSample(NamedTuple):
    """The first data from a server."""

    data: bytes = b""
    """The bytes received; empty if the server sent nothing or closed the connection."""
    login_result: CheckResult | None = None
    """The result of logging in, if ``data`` is a MySQL greeting."""
    login_error: bytes = b""
    """The error packet with which MySQL refused the login."""


async def sample_response(
    monitor: Monitor, request: bytes, wait_s: float, trust_store: TrustStore | None = None
) -> ResponseSample | None:
    """Send ``request``, which may be empty, and wait up to ``wait_s`` for the server's first data.

    Returns None if the connection fails. With ``trust_store``, the conversation runs inside TLS. A
    MySQL handshake is always finished, because unfinished ones get this host blocked.
    """
    sample: ResponseSample | None = None

    async def exchange(connection: Connection) -> bytes:
        nonlocal sample
        connect_scope.deadline = math.inf
        sample = ResponseSample()
        with contextlib.suppress(CheckFailed), trio.move_on_after(wait_s):
            await connection.send(request)
            await connection.receive_more()
        sample = ResponseSample(bytes(connection.buffer))
        if mysql.is_greeting(sample.data):
            with contextlib.suppress(CheckFailed), trio.move_on_after(LOGIN_TIMEOUT_S):
                sample = ResponseSample(sample.data, *await mysql.log_in_once(connection))
        return quit_message_for(request, sample.data)

    with contextlib.suppress(CheckFailed), trio.move_on_after(CONNECT_TIMEOUT_S) as connect_scope:
        if trust_store is not None:
            await tls.run(monitor, trust_store, None, exchange)
        else:
            with await proxy_header.connect(monitor) as sock:
                connection = Connection(sock)
                await connection.close_gracefully(await exchange(connection), math.inf)
    return sample


async def query_server[T](
    monitor: Monitor, query: Callable[[Connection], Awaitable[T]], timeout_s: float
) -> T | None:
    """Run ``query`` on a new connection; return None if that fails or times out."""
    with contextlib.suppress(CheckFailed), trio.move_on_after(timeout_s):
        connection = Connection(await proxy_header.connect(monitor))
        with connection.sock:
            response = await query(connection)
            await connection.close_gracefully(b"", math.inf)
            return response
    return None
