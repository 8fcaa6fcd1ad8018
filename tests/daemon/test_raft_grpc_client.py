"""A gRPC client at the Raft port, such as the Go `raftadmin`, is explained in the log."""

import contextlib
import logging
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.cli.certificates.ca import create_ca
from dnslb.net.clock import wall_s
from dnslb.net.listeners import PeerIdentity
from dnslb.net.shared_port import SharedPort
from tests.daemon.raft_listener_harness import (
    config,
    connect_tcp,
    dial_tls,
    ensure_tls_files,
    running_listener,
    send_request,
)

# The HTTP/2 connection preface (RFC 9113 3.4), followed by an empty SETTINGS frame.
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0"


def logged_warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.parametrize(
    ("port_has_tls", "client_has_tls"), [(False, False), (True, False), (True, True)]
)
async def test_reconnecting_grpc_client_gets_one_warning_that_names_our_raftadmin(
    port_has_tls: bool, client_has_tls: bool, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    create_ca(tmp_path, 30, wall_s())
    tls_paths = ensure_tls_files(tmp_path, "fra-1")
    async with running_listener(config(tls_paths if port_has_tls else None)) as raft_port:
        for _ in range(3):
            stream = await (
                dial_tls(raft_port.address, tls_paths)
                if client_has_tls
                else connect_tcp(raft_port.address)
            )
            # Closing a socket with unread data resets the connection.
            with contextlib.suppress(trio.BrokenResourceError):
                await send_request(stream, HTTP2_PREFACE)
    [warning] = logged_warnings(caplog)
    assert warning.startswith("a connection to the Raft port from ")
    assert "127.0.0.1:" in warning
    assert "gRPC" in warning
    assert "use the raftadmin that is installed with dnslb" in warning
    counts = dict(raft_port.counters.refused_client_counts)
    assert counts.pop(("raft", "http2")) == 3
    assert set(counts.values()) == {0}


@pytest.mark.parametrize("sent_bytes", [b"POST / HTTP/1.1\r\n", b"PRI * HTTP/1.1\r\n", b"PRI"])
async def test_data_that_only_starts_like_the_preface_reaches_the_http_server_intact(
    sent_bytes: bytes,
) -> None:
    served_payloads = []

    async def serve(stream: trio.abc.Stream, *, received: bytes, peer: PeerIdentity) -> None:
        served_payloads.append(received + await stream.receive_some())

    client_stream, server_stream = trio.testing.memory_stream_pair()
    await client_stream.send_all(sent_bytes)
    await client_stream.send_eof()
    await SharedPort(serve_http=serve, serve_other=serve).serve_stream(server_stream)
    assert served_payloads == [sent_bytes]
