"""The first byte selects the protocol on a shared port, and clients that send none time out."""

import contextlib
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from dnslb.net.http.server_connection import RejectionReason
from dnslb.net.listeners import PeerIdentity, bound_port, open_tcp_listeners
from dnslb.net.shared_port import PendingConnectionLimits, SharedPort
from dnslb.net.tls import TlsFiles, client_context, describe_handshake_error, server_context
from tests.net.certificates import PAST_DATE, CertificateAuthority
from tests.net.handshake import HOST
from tests.net.raw_clients import GET_CLOSE_REQUEST, HttpServerHarness, MemoryStream, read_all

SMALL_LIMITS = PendingConnectionLimits(
    handshake_timeout_s=5, first_byte_timeout_s=7, pending_max=4, undecided_per_peer_max=2
)
PEER_1 = PeerIdentity(address=("192.0.2.1", 1))
PEER_2 = PeerIdentity(address=("192.0.2.2", 1))
NON_HTTP_FRAME = b"\x00\x00\x00\x05hello"


@dataclass
class SharedPortHarness:
    """A shared port with the HTTP server of the tests, and an echo for the other protocol."""

    limits: PendingConnectionLimits = SMALL_LIMITS
    tls_context: ssl.SSLContext | None = None
    http_harness: HttpServerHarness = field(default_factory=HttpServerHarness)
    rejections: list[tuple[RejectionReason, PeerIdentity, str]] = field(default_factory=list)
    non_http_connections: list[tuple[bytes, PeerIdentity]] = field(default_factory=list)

    def __post_init__(self) -> None:
        context = self.tls_context
        self.shared_port = SharedPort(
            serve_http=self.http_harness.server.serve_stream,
            serve_other=self.echo,
            get_tls_context=None if context is None else lambda: context,
            limits=self.limits,
            on_refused=lambda *refusal: self.rejections.append(refusal),
        )

    async def echo(self, stream: trio.abc.Stream, *, received: bytes, peer: PeerIdentity) -> None:
        self.non_http_connections.append((received, peer))
        data = received + bytes(await stream.receive_some())
        if data == b"\x00raise":
            raise ValueError("boom")
        await stream.send_all(data)
        await stream.aclose()

    def connect(self, nursery: trio.Nursery, peer: PeerIdentity = PEER_1) -> MemoryStream:
        client_end, server_end = trio.testing.memory_stream_pair()

        async def serve() -> None:
            await self.shared_port.serve_stream(server_end, peer=peer)

        nursery.start_soon(serve)
        return client_end

    @property
    def rejection_reasons(self) -> list[RejectionReason]:
        return [reason for reason, _peer, _message in self.rejections]


async def test_first_byte_selects_protocol_and_is_passed_on(autojump_clock: MockClock) -> None:
    port = SharedPortHarness()
    async with trio.open_nursery() as nursery:
        stream = port.connect(nursery)
        await stream.send_all(GET_CLOSE_REQUEST)
        assert (await read_all(stream)).startswith(b"HTTP/1.1 200 ")
        stream = port.connect(nursery, PEER_2)
        await stream.send_all(NON_HTTP_FRAME)
        assert await read_all(stream) == NON_HTTP_FRAME
    assert port.non_http_connections == [(b"\0", PEER_2)]
    assert [request.peer for request in port.http_harness.requests] == [PEER_1]
    assert port.rejections == []
    assert port.shared_port.pending_count == 0


async def test_single_byte_is_enough_to_select_protocol(autojump_clock: MockClock) -> None:
    port = SharedPortHarness()
    async with trio.open_nursery() as nursery:
        http_stream, frame_stream = port.connect(nursery), port.connect(nursery)
        await http_stream.send_all(GET_CLOSE_REQUEST[:1])
        await frame_stream.send_all(NON_HTTP_FRAME[:1])
        await trio.sleep(SMALL_LIMITS.first_byte_timeout_s - 1)
        assert port.shared_port.pending_count == 0
        # From here on each is under the limits of its own server.
        await trio.sleep(2)
        await http_stream.send_all(GET_CLOSE_REQUEST[1:])
        await frame_stream.send_all(NON_HTTP_FRAME[1:])
        assert (await read_all(http_stream)).startswith(b"HTTP/1.1 200 ")
        assert await read_all(frame_stream) == NON_HTTP_FRAME
    assert port.rejections == []


@pytest.mark.parametrize(
    ("payload", "message"),
    [
        (b"\x16\x03\x01\x02\x00", "the client uses TLS on a plaintext port"),
        (b"get / HTTP/1.1\r\n", "the client uses an unknown protocol"),
        (b"\xff", "the client uses an unknown protocol"),
        (b"\x01", "the client uses an unknown protocol"),
        (b"@[`", "the client uses an unknown protocol"),
    ],
)
async def test_unknown_first_byte_closes_connection(
    payload: bytes, message: str, autojump_clock: MockClock
) -> None:
    port = SharedPortHarness()
    async with trio.open_nursery() as nursery:
        stream = port.connect(nursery)
        await stream.send_all(payload)
        assert await read_all(stream) == b""
    assert port.rejections == [(RejectionReason.UNSUPPORTED, PEER_1, message)]
    assert trio.current_time() == 0


async def test_connection_without_data_times_out(autojump_clock: MockClock) -> None:
    port = SharedPortHarness()
    async with trio.open_nursery() as nursery:
        assert await read_all(port.connect(nursery)) == b""
    assert trio.current_time() == SMALL_LIMITS.first_byte_timeout_s
    assert port.rejections == [
        (RejectionReason.HEADER_TIMEOUT, PEER_1, "the client connected but sent no data")
    ]


async def test_connect_and_close_is_not_reported_as_refusal(autojump_clock: MockClock) -> None:
    port = SharedPortHarness()
    async with trio.open_nursery() as nursery:
        await port.connect(nursery).send_eof()
    assert port.rejections == []
    assert trio.current_time() == 0


async def test_flood_from_one_peer_does_not_evict_another(autojump_clock: MockClock) -> None:
    port = SharedPortHarness()
    async with trio.open_nursery() as nursery:
        other_streams = [port.connect(nursery, PEER_2)]
        await trio.testing.wait_all_tasks_blocked()
        idle_streams = []
        for _ in range(10):
            idle_streams.append(port.connect(nursery, PEER_1))
            await trio.testing.wait_all_tasks_blocked()
        # The flood from one address cost that address its own oldest connections.
        assert port.rejection_reasons == [RejectionReason.EVICTED] * 8
        assert {peer for _, peer, _ in port.rejections} == {PEER_1}
        assert [await read_all(stream) for stream in idle_streams[:8]] == [b""] * 8
        for i in range(3, 9):
            other_streams.append(port.connect(nursery, PeerIdentity(address=(f"192.0.2.{i}", 1))))
            await trio.testing.wait_all_tasks_blocked()
            assert port.shared_port.pending_count <= SMALL_LIMITS.pending_max
        # The last to come is always looked at.
        await other_streams[-1].send_all(NON_HTTP_FRAME)
        assert await read_all(other_streams[-1]) == NON_HTTP_FRAME
    assert port.shared_port.pending_count == 0


async def test_dispatched_connections_release_their_slots(autojump_clock: MockClock) -> None:
    port = SharedPortHarness()
    async with trio.open_nursery() as nursery:
        dispatched_streams = []
        for _ in range(5):
            dispatched_streams.append(port.connect(nursery))
            await dispatched_streams[-1].send_all(NON_HTTP_FRAME[:1])
            await trio.testing.wait_all_tasks_blocked()
        idle_streams = [port.connect(nursery) for _ in range(9)]
        await trio.testing.wait_all_tasks_blocked()
        for stream in dispatched_streams:
            await stream.send_all(NON_HTTP_FRAME[1:])
            assert await read_all(stream) == NON_HTTP_FRAME
        for stream in idle_streams:
            await stream.aclose()


async def test_a_fault_of_the_other_protocol_is_not_swallowed(autojump_clock: MockClock) -> None:
    port = SharedPortHarness()
    with pytest.RaisesGroup(pytest.RaisesExc(ValueError, match="boom")):
        async with trio.open_nursery() as nursery:
            await port.connect(nursery).send_all(b"\x00raise")


@pytest.mark.parametrize("first_byte", [b"", b"\0G", b"\0\x16"])
def test_other_protocol_first_byte_must_differ_from_http(first_byte: bytes) -> None:
    http_harness = HttpServerHarness()
    with pytest.raises(ValueError, match="other_first_bytes"):
        SharedPort(
            serve_http=http_harness.server.serve_stream,
            serve_other=http_harness.server.serve_stream,
            other_first_bytes=first_byte,
        )


# -------------------------------------------------------------------------------- real sockets

LONG_TIMEOUT_LIMITS = PendingConnectionLimits(handshake_timeout_s=3600, first_byte_timeout_s=3600)


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> CertificateAuthority:
    return CertificateAuthority.make(tmp_path_factory.mktemp("ca"))


@pytest.fixture(scope="module")
def tls_context(authority: CertificateAuthority) -> ssl.SSLContext:
    return server_context(authority.issue_certificate("server", HOST))


@asynccontextmanager
async def running_port(port: SharedPortHarness) -> AsyncIterator[int]:
    listeners = await open_tcp_listeners(0)
    async with trio.open_nursery() as nursery:
        await nursery.start(port.shared_port.serve, listeners)
        yield bound_port(listeners[0])
        port.shared_port.shutdown()
        port.http_harness.server.shutdown()
    assert port.shared_port.pending_count == 0
    assert all(listener.socket.fileno() == -1 for listener in listeners)


async def open_tls_stream(
    port_number: int, tls_context: ssl.SSLContext
) -> trio.SSLStream[trio.SocketStream]:
    stream = await trio.open_tcp_stream("127.0.0.1", port_number)
    return trio.SSLStream(stream, tls_context, server_hostname=HOST)


async def test_protocol_is_selected_after_tls_handshake(
    authority: CertificateAuthority, tls_context: ssl.SSLContext
) -> None:
    port = SharedPortHarness(LONG_TIMEOUT_LIMITS, tls_context)
    client_tls_context = client_context(authority.issue_certificate("fra-1", "fra-1.example.org"))
    async with running_port(port) as port_number:
        async with await open_tls_stream(port_number, client_tls_context) as stream:
            await stream.send_all(GET_CLOSE_REQUEST)
            assert (await read_all(stream)).startswith(b"HTTP/1.1 200 ")
        async with await open_tls_stream(port_number, client_tls_context) as stream:
            await stream.send_all(NON_HTTP_FRAME)
            assert await stream.receive_some() == NON_HTTP_FRAME
    peers = [port.http_harness.requests[0].peer, port.non_http_connections[0][1]]
    for peer in peers:
        assert peer.certificate_names is not None
        assert peer.certificate_names.common_name == "fra-1"
        assert peer.address is not None
    assert port.rejections == []


@pytest.mark.slow
async def test_rejected_tls_client_receives_the_reason(
    authority: CertificateAuthority, tls_context: ssl.SSLContext, tmp_path: Path
) -> None:
    foreign_files = CertificateAuthority.make(tmp_path / "foreign").issue_certificate("fra-1", "x")
    trusted_files = authority.issue_certificate("fra-1", "x")
    for files, server_error, client_error in (
        (
            TlsFiles(ca=trusted_files.ca, cert=foreign_files.cert, key=foreign_files.key),
            (
                "the client's certificate comes from an unknown CA, or lacks an intermediate "
                "certificate"
            ),
            "the peer rejected our certificate, because it does not trust our CA",
        ),
        (
            authority.issue_certificate("old", "x", not_after=PAST_DATE),
            "the client's certificate has expired",
            "the peer rejected our certificate as expired",
        ),
        (
            TlsFiles(ca=trusted_files.ca),
            "the peer presented no certificate",
            "the peer requires a certificate, but we presented none",
        ),
    ):
        port = SharedPortHarness(LONG_TIMEOUT_LIMITS, tls_context)
        async with running_port(port) as port_number:
            stream = await open_tls_stream(port_number, client_context(files))
            # The request is under way before the server has judged: it must not cost the client
            # the answer.
            await stream.send_all(GET_CLOSE_REQUEST * 100)
            with pytest.raises(trio.BrokenResourceError) as exc_info:
                await stream.receive_some()
            assert describe_handshake_error(exc_info.value) == client_error
            await trio.aclose_forcefully(stream)
        assert [(reason, message) for reason, _, message in port.rejections] == [
            (RejectionReason.HANDSHAKE_FAILED, server_error)
        ]
        assert port.http_harness.requests == []


async def test_plain_http_on_tls_port_is_rejected(tls_context: ssl.SSLContext) -> None:
    port = SharedPortHarness(LONG_TIMEOUT_LIMITS, tls_context)
    async with (
        running_port(port) as port_number,
        await trio.open_tcp_stream("127.0.0.1", port_number) as stream,
    ):
        await stream.send_all(GET_CLOSE_REQUEST)
        with contextlib.suppress(trio.BrokenResourceError):
            assert not (await read_all(stream)).startswith(b"HTTP")
    assert port.rejections[0][2] == "the peer sent plain HTTP to a TLS port"


async def test_incomplete_tls_handshake_times_out(
    tls_context: ssl.SSLContext, autojump_clock: MockClock
) -> None:
    port = SharedPortHarness(SMALL_LIMITS, tls_context)
    async with trio.open_nursery() as nursery:
        idle_stream, slow_stream = port.connect(nursery), port.connect(nursery, PEER_2)
        await slow_stream.send_all(b"\x16\x03\x01\x02\x00\x01")
        assert await read_all(idle_stream) == b""
        assert await read_all(slow_stream) == b""
    assert trio.current_time() == SMALL_LIMITS.handshake_timeout_s
    assert port.rejection_reasons == [RejectionReason.HANDSHAKE_TIMEOUT] * 2


async def test_handshakes_are_rate_limited_newest_first(
    tls_context: ssl.SSLContext, autojump_clock: MockClock
) -> None:
    """A hundred at once would block everything else for a tenth of a second.

    The newest goes first, because a flood evicts the oldest, which then have no time left to
    finish.
    """
    port = SharedPortHarness(PendingConnectionLimits(handshakes_per_s=2), tls_context)
    completions: list[tuple[float, PeerIdentity]] = []

    async def send_junk(peer: PeerIdentity) -> None:
        stream = port.connect(nursery, peer)
        await stream.send_all(b"junk that is no handshake")
        await stream.receive_some()
        completions.append((trio.current_time(), peer))
        await stream.aclose()

    async with trio.open_nursery() as nursery:
        peers = [PeerIdentity(address=(f"192.0.2.{i}", 1)) for i in range(4)]
        for peer in peers:
            nursery.start_soon(send_junk, peer)
            await trio.testing.wait_all_tasks_blocked()
    first_peer, *queued_peers = peers
    assert completions == [
        (i / 2, peer) for i, peer in enumerate([first_peer, *reversed(queued_peers)])
    ]


async def test_client_that_sends_nothing_after_handshake_times_out(
    authority: CertificateAuthority, tls_context: ssl.SSLContext, autojump_clock: MockClock
) -> None:
    port = SharedPortHarness(SMALL_LIMITS, tls_context)
    client_tls_context = client_context(authority.issue_certificate("fra-1", "x"))
    async with trio.open_nursery() as nursery:
        stream = trio.SSLStream(port.connect(nursery), client_tls_context, server_hostname=HOST)
        await stream.do_handshake()
        with contextlib.suppress(trio.BrokenResourceError):
            assert await stream.receive_some() == b""
    assert trio.current_time() == SMALL_LIMITS.first_byte_timeout_s
    assert port.rejection_reasons == [RejectionReason.HEADER_TIMEOUT]


async def test_further_data_from_rejected_client_is_discarded(
    tls_context: ssl.SSLContext, autojump_clock: MockClock
) -> None:
    port = SharedPortHarness(SMALL_LIMITS, tls_context)
    async with trio.open_nursery() as nursery:
        stream = port.connect(nursery)
        await stream.send_all(b"\x16\x03\x01\x00\x05hello")
        assert bytes(await stream.receive_some())[:2] == b"\x15\x03", "no TLS alert came"
        # On a socket an unread byte would become a reset, and could cost the client the alert.
        await stream.send_all(b"more of it")
        await stream.send_eof()
        assert await read_all(stream) == b""
    assert trio.current_time() == 0


async def test_client_that_ignores_tls_alert_is_closed_promptly(
    tls_context: ssl.SSLContext, autojump_clock: MockClock
) -> None:
    port = SharedPortHarness(SMALL_LIMITS, tls_context)
    async with trio.open_nursery() as nursery:
        stream = port.connect(nursery)
        await stream.send_all(b"junk that is no handshake")
        with trio.fail_after(2):
            await read_all(stream)
    assert port.rejection_reasons == [RejectionReason.HANDSHAKE_FAILED]


async def test_shutdown_closes_only_undispatched_connections(
    autojump_clock: MockClock,
) -> None:
    port = SharedPortHarness()
    async with trio.open_nursery() as nursery:
        idle_stream, frame_stream = port.connect(nursery), port.connect(nursery)
        await frame_stream.send_all(NON_HTTP_FRAME[:1])
        await trio.testing.wait_all_tasks_blocked()
        port.shared_port.shutdown()
        assert await read_all(idle_stream) == b""
        assert await read_all(port.connect(nursery)) == b""
        await frame_stream.send_all(NON_HTTP_FRAME[1:])
        assert await read_all(frame_stream) == NON_HTTP_FRAME
    assert port.rejections == []
    assert trio.current_time() == 0
