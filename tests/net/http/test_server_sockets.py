"""The server on real sockets: unix, TCP and TLS with client certificates.

No test here depends on timing: an awaited event happens, or the run's timeout reports the hang.
"""

import os
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from dnslb.net.http.server_connection import RejectionReason
from dnslb.net.listeners import bound_port, open_tcp_listeners, open_unix_listener
from dnslb.net.tls import ReloadingContext, TlsFiles, TlsListener, client_context, server_context
from tests.net.certificates import CertificateAuthority
from tests.net.raw_clients import (
    GET_CLOSE_REQUEST,
    HOST,
    LONG_TIMEOUT_LIMITS,
    SMALL_LIMITS,
    HttpServerHarness,
    KeepAliveClient,
    connect,
    read_all,
)


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> CertificateAuthority:
    return CertificateAuthority.make(tmp_path_factory.mktemp("ca"))


@pytest.fixture(scope="module")
def server_tls_files(authority: CertificateAuthority) -> TlsFiles:
    return authority.issue_certificate("server", HOST)


@pytest.fixture(scope="module")
def agent_context(authority: CertificateAuthority) -> ssl.SSLContext:
    return client_context(authority.issue_certificate("agent1", "agent1.example.org"))


@asynccontextmanager
async def running_server(
    server_harness: HttpServerHarness, listeners: list[trio.abc.Listener[trio.abc.Stream]]
) -> AsyncIterator[trio.Nursery]:
    async with trio.open_nursery() as nursery:
        await nursery.start(server_harness.server.serve, listeners)
        yield nursery
        server_harness.server.shutdown()
    assert server_harness.server.stats.open_conns == 0


@asynccontextmanager
async def running_tls_server(
    server_harness: HttpServerHarness, tls_files: TlsFiles
) -> AsyncIterator[int]:
    get_context = ReloadingContext(
        tls_files, server_context, on_problem=server_harness.errors.append
    ).context
    listeners = await open_tcp_listeners(0)
    async with running_server(
        server_harness, [TlsListener(listener, get_context) for listener in listeners]
    ):
        yield bound_port(listeners[0])


async def open_tls_stream(
    port: int, tls_context: ssl.SSLContext
) -> trio.SSLStream[trio.SocketStream]:
    stream = await trio.open_tcp_stream("127.0.0.1", port)
    ssl_stream = trio.SSLStream(stream, tls_context, server_hostname=HOST)
    await ssl_stream.do_handshake()
    return ssl_stream


async def read_to_end(stream: trio.abc.ReceiveStream) -> bytes:
    """Like `read_all`; a reset is an end too."""
    buffer = bytearray()
    try:
        async for chunk in stream:
            buffer += chunk
    except trio.BrokenResourceError:
        pass
    return bytes(buffer)


async def test_unix_socket_request_carries_peer_credentials(tmp_path: Path) -> None:
    httpd, path = HttpServerHarness(LONG_TIMEOUT_LIMITS), tmp_path / "a.sock"
    async with running_server(httpd, [await open_unix_listener(path)]):
        stream = await trio.open_unix_socket(str(path))
        assert await KeepAliveClient(stream).request("/echo", b"hi") == (200, b"hi")
        await stream.aclose()
    (request,) = httpd.requests
    assert request.peer.credentials is not None
    assert request.peer.credentials.pid == os.getpid()
    assert not path.exists()


async def test_status_413_is_delivered_while_client_is_still_sending(tmp_path: Path) -> None:
    # Closing with unread bytes would reset the connection, on TCP and unix sockets alike.
    httpd = HttpServerHarness(LONG_TIMEOUT_LIMITS)
    unix_listener = await open_unix_listener(tmp_path / "a.sock")
    (tcp_listener,) = await open_tcp_listeners(0)
    async with running_server(httpd, [unix_listener, tcp_listener]):
        for stream in (
            await trio.open_unix_socket(str(tmp_path / "a.sock")),
            await trio.open_tcp_stream("127.0.0.1", bound_port(tcp_listener)),
        ):
            await stream.send_all(
                b"POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 90000\r\n\r\n" + b"x" * 90000
            )
            await stream.send_eof()
            assert (await read_all(stream)).startswith(b"HTTP/1.1 413 ")
            await stream.aclose()
    assert httpd.rejection_reasons == [RejectionReason.BODY_SIZE] * 2


async def test_tls_request_carries_client_certificate_names(
    server_tls_files: TlsFiles, agent_context: ssl.SSLContext
) -> None:
    httpd = HttpServerHarness(LONG_TIMEOUT_LIMITS)
    async with running_tls_server(httpd, server_tls_files) as port:
        stream = await open_tls_stream(port, agent_context)
        assert stream.selected_alpn_protocol() == "http/1.1"
        client = KeepAliveClient(stream)
        assert await client.request("/echo", b"x" * 9000) == (200, b"x" * 9000)
        assert await client.request("/fine") == (200, b"fine\n")
        await stream.aclose()
    peer = httpd.requests[0].peer
    assert peer.certificate_names is not None
    assert peer.certificate_names.names == {"agent1", "agent1.example.org"}
    assert peer.address is not None
    assert peer.address[0] == "127.0.0.1"


async def test_tls_connection_ends_with_close_notify(
    server_tls_files: TlsFiles, agent_context: ssl.SSLContext
) -> None:
    httpd = HttpServerHarness(LONG_TIMEOUT_LIMITS)
    async with running_tls_server(httpd, server_tls_files) as port:
        stream = await open_tls_stream(port, agent_context)  # not https_compatible: a cut raises
        await stream.send_all(GET_CLOSE_REQUEST)
        assert (await read_all(stream)).endswith(b"fine\n")
        await stream.aclose()


@pytest.mark.slow
@pytest.mark.parametrize(
    "first_bytes", [b"junkjunkjunkjunk", b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01"]
)
async def test_garbage_instead_of_tls_handshake_closes_connection(
    server_tls_files: TlsFiles, agent_context: ssl.SSLContext, first_bytes: bytes
) -> None:
    httpd = HttpServerHarness(LONG_TIMEOUT_LIMITS)
    async with running_tls_server(httpd, server_tls_files) as port:
        for _ in range(20):
            junk_stream = await trio.open_tcp_stream("127.0.0.1", port)
            await junk_stream.send_all(first_bytes)
            await junk_stream.send_eof()
            assert await read_to_end(junk_stream) == b""
            await junk_stream.aclose()
        valid_stream = await open_tls_stream(port, agent_context)
        assert await KeepAliveClient(valid_stream).request() == (200, b"fine\n")
        assert httpd.server.stats.open_conns == 1
        await valid_stream.aclose()
    assert httpd.rejection_reasons == [RejectionReason.HANDSHAKE_FAILED] * 20
    assert httpd.errors == []


@pytest.mark.slow
async def test_client_without_valid_certificate_is_disconnected(
    server_tls_files: TlsFiles, agent_context: ssl.SSLContext, tmp_path: Path
) -> None:
    httpd = HttpServerHarness(LONG_TIMEOUT_LIMITS)
    foreign_files = CertificateAuthority.make(tmp_path / "foreign").issue_certificate(
        "agent1", "agent1.example.org"
    )
    anonymous_context = client_context(TlsFiles(ca=server_tls_files.ca))
    wrong_ca_context = client_context(
        TlsFiles(server_tls_files.ca, foreign_files.cert, foreign_files.key)
    )
    async with running_tls_server(httpd, server_tls_files) as port:
        for tls_context in (anonymous_context, wrong_ca_context):
            stream = await open_tls_stream(port, tls_context)  # TLS 1.3: this succeeds
            assert await read_to_end(stream) == b""
            await trio.aclose_forcefully(stream)
        valid_stream = await open_tls_stream(port, agent_context)
        assert await KeepAliveClient(valid_stream).request() == (200, b"fine\n")
        await valid_stream.aclose()
    assert [(reason, message) for reason, _peer, message in httpd.rejections] == [
        (RejectionReason.HANDSHAKE_FAILED, "the peer presented no certificate"),
        (
            RejectionReason.HANDSHAKE_FAILED,
            (
                "the client's certificate comes from an unknown CA, or lacks an intermediate "
                "certificate"
            ),
        ),
    ]
    assert len(httpd.requests) == 1


@pytest.mark.slow
async def test_many_idle_connections_do_not_block_valid_client(
    server_tls_files: TlsFiles, agent_context: ssl.SSLContext
) -> None:
    httpd = HttpServerHarness(LONG_TIMEOUT_LIMITS)
    async with running_tls_server(httpd, server_tls_files) as port:
        idle_streams = [await trio.open_tcp_stream("127.0.0.1", port) for _ in range(100)]
        valid_stream = await open_tls_stream(port, agent_context)
        assert await KeepAliveClient(valid_stream).request() == (200, b"fine\n")
        await valid_stream.aclose()
        for stream in idle_streams:
            await stream.aclose()
    assert set(httpd.rejection_reasons) <= {
        RejectionReason.EVICTED,
        RejectionReason.HANDSHAKE_FAILED,
    }
    assert httpd.rejection_reasons.count(RejectionReason.EVICTED) >= 90


async def test_tls_client_that_sends_nothing_times_out(
    server_tls_files: TlsFiles, autojump_clock: MockClock
) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        client_end, server_end = trio.testing.memory_stream_pair()
        stream = trio.SSLStream(server_end, server_context(server_tls_files), server_side=True)
        nursery.start_soon(httpd.server.serve_stream, stream)
        good_client = KeepAliveClient(connect(httpd, nursery))
        assert (await good_client.request(), trio.current_time()) == ((200, b"fine\n"), 0)
        assert await read_all(client_end) == b""
        assert trio.current_time() == SMALL_LIMITS.handshake_s
        httpd.server.shutdown()
    assert httpd.rejection_reasons == [RejectionReason.HANDSHAKE_TIMEOUT]


async def test_shutdown_aborts_handshake_in_progress(
    server_tls_files: TlsFiles, autojump_clock: MockClock
) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        client_end, server_end = trio.testing.memory_stream_pair()
        stream = trio.SSLStream(server_end, server_context(server_tls_files), server_side=True)
        nursery.start_soon(httpd.server.serve_stream, stream)
        await trio.testing.wait_all_tasks_blocked()
        httpd.server.shutdown()
        assert await read_all(client_end) == b""
    assert (trio.current_time(), httpd.rejection_reasons) == (0, [])


async def test_client_disconnect_before_serving_causes_no_error() -> None:
    httpd = HttpServerHarness(LONG_TIMEOUT_LIMITS)
    (listener,) = await open_tcp_listeners(0)
    client_stream = await trio.open_tcp_stream("127.0.0.1", bound_port(listener))
    server_stream = await listener.accept()
    # With a linger time of 0, closing resets the connection.
    client_stream.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
    await client_stream.aclose()
    await trio.lowlevel.wait_readable(server_stream.socket)
    await httpd.server.serve_stream(server_stream)
    assert httpd.server.stats.open_conns == 0
    assert httpd.errors == []
    await listener.aclose()
