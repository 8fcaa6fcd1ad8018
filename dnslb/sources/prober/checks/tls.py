"""The ``tls`` check, which completes a TLS handshake and verifies the certificate."""

from __future__ import annotations

import contextlib

import trio

from dnslb.model.monitor import Monitor
from dnslb.sources.prober.checks import http, proxy_header, service
from dnslb.sources.prober.checks.connection import Connection
from dnslb.sources.prober.checks.http import CheckServices, TrustStore
from dnslb.sources.prober.result import SUCCESS, CheckFailed, CheckResult


async def check(monitor: Monitor, trust: TrustStore, keeper: CheckServices | None) -> CheckResult:
    """Run one check. The caller enforces the timeout."""
    until = service.soft_deadline(monitor)
    try:
        context = trust.context_for(monitor)
        if keeper is not None:
            keeper.begin(monitor.port)
        with await proxy_header.connect(monitor) as sock:
            if keeper is not None:
                keeper.connected()
            # Use a duplicate of the socket, which stays open for `close_politely` whatever trio
            # does with the stream.
            with trio.socket.from_stdlib_socket(sock.dup()) as copy:
                stream = await http.handshake(
                    http.first_target(monitor),
                    trio.SocketStream(copy),
                    context,
                    keeper,
                    monitor,
                )
                trust.note_certificate(monitor, stream.getpeercert())
                # Send a TLS close_notify. Many servers close without sending theirs, which is not a
                # failure.
                with contextlib.suppress(trio.BrokenResourceError):
                    await stream.aclose()
            await Connection(sock).close_politely(b"", until)
    except CheckFailed as failure:
        return failure.result
    except OSError as error:
        return http.result_of_connection_error(error)
    except trio.BrokenResourceError as error:
        return http.result_of_broken_stream(error, monitor)
    return SUCCESS
