"""On a shared port, a remote client of the control API cannot affect other clients."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from dnslb.control.access_policy import AccessPolicy
from dnslb.control.handlers import WATCHERS_MAX, ControlHandlers
from dnslb.control.server import REMOTE_LIMITS, ControlServer, make_remote_server
from dnslb.net.http.server_connection import HttpStats
from dnslb.net.listeners import PeerIdentity, bound_port, open_tcp_listeners, open_unix_listener
from dnslb.net.shared_port import SharedPort
from tests.doubles.operations import INSTANCE_INFO, FakeOperations, ep, make_lb_view, make_status
from tests.fake_clock import FakeClock

STATUS = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")))
WATCH_REQUEST = b"GET /v1/watch HTTP/1.1\r\nHost: x\r\n\r\n"


class DaemonListeners:
    """A daemon's two listeners: its control socket, and its Raft address without TLS."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.operations = FakeOperations(STATUS)
        self.errors: list[Exception] = []
        on_error = self.errors.append
        self.control_server = ControlServer(
            ControlHandlers(self.operations, self.operations, INSTANCE_INFO, FakeClock()),
            on_error=on_error,
        )
        self.remote_server = make_remote_server(
            self.control_server.handlers, AccessPolicy(str(path)), on_error=on_error
        )
        self.shared_port = SharedPort(
            serve_http=self.remote_server.serve_stream, serve_other=self.echo_frames
        )
        self.port = 0

    @property
    def stats(self) -> HttpStats:
        return self.remote_server.stats

    async def echo_frames(
        self, stream: trio.abc.Stream, *, received: bytes, peer: PeerIdentity
    ) -> None:
        await stream.send_all(received + bytes(await stream.receive_some()))

    async def connect(self) -> trio.SocketStream:
        return await trio.open_tcp_stream("127.0.0.1", self.port)

    async def request(self, raw_request: bytes) -> bytes:
        async with await self.connect() as stream:
            await stream.send_all(raw_request)
            return b"".join([bytes(chunk) async for chunk in stream])


@asynccontextmanager
async def running_listeners(path: Path) -> AsyncIterator[DaemonListeners]:
    daemon = DaemonListeners(path)
    unix_listener, tcp_listeners = await open_unix_listener(path), await open_tcp_listeners(0)
    daemon.port = bound_port(tcp_listeners[0])
    async with trio.open_nursery() as nursery:
        await nursery.start(lambda **kwargs: daemon.control_server.serve([unix_listener], **kwargs))
        await nursery.start(daemon.shared_port.serve, tcp_listeners)
        yield daemon
        for server in (daemon.shared_port, daemon.remote_server, daemon.control_server):
            server.shutdown()
    assert daemon.errors == []


def raw_get_request(path: str) -> bytes:
    return f"GET {path} HTTP/1.0\r\nHost: x\r\n\r\n".encode()


def raw_post_request(path: str, body: bytes) -> bytes:
    head = f"POST {path} HTTP/1.0\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n"
    return head.encode() + body


async def test_shared_port_serves_control_api(tmp_path: Path) -> None:
    async with running_listeners(tmp_path / "s") as daemon:
        head, _, body = (await daemon.request(raw_get_request("/v1/status"))).partition(b"\r\n\r\n")
        assert b"dnslb-version: " in head.lower()
        assert b'"instance_id":"here"' in body
        assert b" 404 " in await daemon.request(raw_get_request("/v1/nothing"))
        head, _, body = (
            await daemon.request(raw_post_request("/v1/commands", b'{"kind":"sync"}'))
        ).partition(b"\r\n\r\n")
        assert b" 403 " in head
        assert b"dnslb-time: " in head.lower()
        assert b'"kind":"control-socket","socket":"' in body
        assert await daemon.request(b"\0\0\0\1x") == b"\0\0\0\1x"
    assert daemon.operations.commands == []


@pytest.mark.parametrize(
    "data",
    [
        raw_post_request("/v1/raft", b"[" * 10_000),
        raw_post_request("/v1/raft", b'{"command":"leader","arguments":7}'),
        b"POST /v1/raft HTTP/1.1\r\nHost: x\r\nContent-Length: 999999999\r\n\r\n",
        b"POST /v1/commands HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"G\xff\xff / HTTP/1.1\r\n\r\n",
        b"GET /" + b"a" * 100_000,
        b"A" * 100_000,
        b"\x16\x03\x01\x02\x00\x01",
        b"\xff" * 1000,
    ],
)
async def test_malformed_data_closes_only_its_own_connection(tmp_path: Path, data: bytes) -> None:
    async with running_listeners(tmp_path / "s") as daemon:
        try:
            response = await daemon.request(data)
        except trio.BrokenResourceError:
            response = b""  # closed with bytes of ours unread: a reset
        assert response[:10] in (b"", b"HTTP/1.1 4")
        assert b" 200 " in await daemon.request(raw_get_request("/v1/status"))
    assert daemon.operations.commands == []
    assert daemon.operations.cluster_commands == []


async def test_remote_watchers_cannot_exhaust_local_watch_slots(tmp_path: Path) -> None:
    assert REMOTE_LIMITS.connections_max < WATCHERS_MAX
    async with running_listeners(tmp_path / "s") as daemon:
        streams = []
        for _ in range(REMOTE_LIMITS.connections_per_peer_max):
            streams.append(await daemon.connect())
            await streams[-1].send_all(WATCH_REQUEST)
            assert b" 200 " in bytes(await streams[-1].receive_some(64))
        # One more from the same address is rejected,
        async with await daemon.connect() as excess_stream:
            await excess_stream.send_all(WATCH_REQUEST)
            assert b" 503 " in bytes(await excess_stream.receive_some(64))
        # and the control socket is not affected.
        async with await trio.open_unix_socket(daemon.path) as local_stream:
            await local_stream.send_all(WATCH_REQUEST)
            assert b" 200 " in bytes(await local_stream.receive_some(64))
        for stream in streams:
            await stream.aclose()
