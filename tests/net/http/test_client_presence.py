"""A handler can tell a client that has gone from one that has only stopped sending."""

import socket
from pathlib import Path

import pytest
import trio

from dnslb.net.http.messages import Response, ServerRequest
from dnslb.net.http.server import HttpServer
from dnslb.net.listeners import bound_port, open_tcp_listeners, open_unix_listener
from dnslb.net.tls import ReloadingContext, TlsListener, client_context, server_context
from tests.net.certificates import CertificateAuthority
from tests.net.raw_clients import HOST, LONG_TIMEOUT_LIMITS
from tests.patience import WAIT_TIMEOUT_S


@pytest.mark.parametrize("client_state", ["open", "half-closed", "closed"])
@pytest.mark.parametrize("transport", ["unix", "tcp", "tls"])
async def test_only_a_closed_client_has_left(
    tmp_path: Path, transport: str, client_state: str
) -> None:
    handler_entered, client_acted, presence_checked = trio.Event(), trio.Event(), trio.Event()
    has_left_results: list[bool] = []

    async def handle(request: ServerRequest) -> Response:
        handler_entered.set()
        await client_acted.wait()
        has_left_results.extend([await request.has_left(), await request.has_left()])
        presence_checked.set()
        return Response.text(200, "done")

    server = HttpServer(
        handle, limits=LONG_TIMEOUT_LIMITS, on_error=lambda error: pytest.fail(repr(error))
    )
    if transport == "unix":
        listener = await open_unix_listener(tmp_path / "s")
        raw_stream = stream = await trio.open_unix_socket(tmp_path / "s")
    else:
        (listener,) = await open_tcp_listeners(0)
        raw_stream = stream = await trio.open_tcp_stream("127.0.0.1", bound_port(listener))
    if transport == "tls":
        authority = CertificateAuthority.make(tmp_path)
        tls_context = ReloadingContext(
            authority.issue_certificate("s", HOST), server_context, on_problem=print
        )
        listener = TlsListener(listener, tls_context.context)
        client_ctx = client_context(authority.issue_certificate("c", "c.example.org"))
        stream = trio.SSLStream(raw_stream, client_ctx, server_hostname=HOST, https_compatible=True)
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.open_nursery() as nursery, raw_stream:
            await nursery.start(server.serve, [listener])
            await stream.send_all(b"GET / HTTP/1.0\r\n\r\n")
            await handler_entered.wait()
            if client_state == "closed":
                await raw_stream.aclose()
            elif client_state == "half-closed":
                raw_stream.socket.shutdown(socket.SHUT_WR)
            client_acted.set()
            await presence_checked.wait()
            assert has_left_results == [client_state == "closed"] * 2
            if client_state != "closed":
                response = b"".join([bytes(chunk) async for chunk in stream])
                assert response.startswith(b"HTTP/1.1 200 OK\r\n")
                assert response.endswith(b"\r\n\r\ndone\n")
            server.shutdown()
