"""The ``tls`` check, which completes a TLS handshake and verifies the certificate.

A proxy that terminates TLS does that by itself. ``send`` and ``expect-text``, which run inside TLS,
reach the service behind it.
"""

import contextlib
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks import proxy_header, service_base, tcp_script
from dnslb.sources.prober.checks.buffered_connection import CLOSE_TIMEOUT_S, CLOSED, Connection
from dnslb.sources.prober.checks.web.check_services import CheckServices
from dnslb.sources.prober.checks.web.client_identity import FailedBeforeCertificate
from dnslb.sources.prober.checks.web.connection_errors import (
    DISCONNECT_RESULTS,
    result_of_broken_stream,
    result_of_connection_error,
)
from dnslb.sources.prober.checks.web.request_target import first_target
from dnslb.sources.prober.checks.web.tls_handshake import handshake
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, CheckFailed, CheckResult, Progress


class _EncryptedConnection(Connection):
    """A `Connection` that sends and receives through a TLS stream on its socket."""

    def __init__(self, sock: socket.socket, stream: trio.SSLStream[Any], monitor: Monitor) -> None:
        super().__init__(sock)
        self._stream = stream
        self._monitor = monitor

    async def send(self, data: bytes) -> None:
        try:
            if data:
                await self._stream.send_all(data)
        except trio.BrokenResourceError as error:
            raise CheckFailed(result_of_broken_stream(error, self._monitor)) from error

    async def _receive(self) -> bytes:
        try:
            return bytes(await self._stream.receive_some())
        except trio.BrokenResourceError as error:
            raise CheckFailed(result_of_broken_stream(error, self._monitor)) from error

    async def close_gracefully(self, goodbye: bytes, until: float) -> None:
        """Send ``goodbye``, then close_notify, then FIN. Failures no longer affect the result."""
        if goodbye:
            # Let the server respond and close first, or it logs that it could not write.
            deadline = min(until, mono_s() + CLOSE_TIMEOUT_S)
            with contextlib.suppress(CheckFailed), trio.CancelScope(deadline=deadline):
                await self.send(goodbye)
                while True:
                    await self.receive_more()
        with contextlib.suppress(trio.BrokenResourceError):
            await self._stream.aclose()
        await Connection(self.sock).close_gracefully(b"", until)


async def check(
    monitor: Monitor,
    trust: TrustStore,
    services: CheckServices | None,
    progress: Progress | None = None,
) -> CheckResult:
    """Run one check. The caller enforces the timeout."""
    return await run(monitor, trust, services, partial(tcp_script.exchange, monitor, progress))


async def run(
    monitor: Monitor,
    trust_store: TrustStore,
    services: CheckServices | None,
    exchange: Callable[[Connection], Awaitable[bytes]],
) -> CheckResult:
    """Complete the TLS handshake, run ``exchange`` inside TLS, and send the goodbye it returns."""
    deadline = service_base.soft_deadline(monitor)
    identity = None
    try:
        context = trust_store.context_for(monitor)
        identity = trust_store.identity_of(context)
        if services is not None:
            services.begin(monitor.port)
        with await proxy_header.connect(monitor) as sock:
            if services is not None:
                services.connected()
            # Use a duplicate of the socket, which stays open for `close_gracefully` whatever trio
            # does with the stream.
            with trio.socket.from_stdlib_socket(sock.dup()) as sock_copy:
                target = first_target(monitor)
                tcp_stream = trio.SocketStream(sock_copy)
                stream = await handshake(target, tcp_stream, context, services, monitor)
                trust_store.record_certificate_expiry(monitor, stream)
                connection = _EncryptedConnection(sock, stream, monitor)
                await connection.close_gracefully(await exchange(connection), deadline)
    except FailedBeforeCertificate as failure:
        return failure.result
    except CheckFailed as failure:
        result = failure.result
    except OSError as error:
        return result_of_connection_error(error)
    except trio.BrokenResourceError as error:
        result = result_of_broken_stream(error, monitor)
    else:
        # Without a response, a TLS 1.3 client does not learn whether its certificate is accepted.
        if identity is not None and connection.buffer:
            identity.is_accepted = True
        return PASS_RESULT
    is_hang_up = result == CLOSED or result in DISCONNECT_RESULTS
    return identity.classify_hang_up(result) if identity is not None and is_hang_up else result
