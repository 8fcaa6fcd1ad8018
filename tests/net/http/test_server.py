"""The HTTP server's connection limit, eviction and shutdown."""

import pytest
import trio
import trio.testing
from trio.testing import MockClock, wait_all_tasks_blocked

from dnslb.net.http.messages import Response, ServerRequest
from dnslb.net.http.server import HttpServer
from dnslb.net.http.server_connection import HttpLimits, RejectionReason
from dnslb.net.listeners import PeerIdentity, UnixCredentials
from tests.net.raw_clients import (
    GET_REQUEST,
    SMALL_LIMITS,
    HttpServerHarness,
    KeepAliveClient,
    assert_responds_promptly,
    connect,
    read_all,
)

STUCK_REQUEST = b"GET /stuck HTTP/1.1\r\nHost: x\r\n\r\n"


def peer_at(host: str) -> PeerIdentity:
    return PeerIdentity(address=(host, 50_000))


# ---------------------------------------------------------------------------------- the places


async def test_connection_flood_from_one_peer_does_not_evict_another(
    autojump_clock: MockClock,
) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        good_client = KeepAliveClient(connect(httpd, nursery, peer_at("192.0.2.7")))
        await assert_responds_promptly(good_client)
        flood_streams = [connect(httpd, nursery, peer_at("192.0.2.66")) for _ in range(100)]
        await wait_all_tasks_blocked()
        assert httpd.server.stats.open_conns == 1 + SMALL_LIMITS.connections_per_peer_max
        assert httpd.rejection_reasons == [RejectionReason.EVICTED] * 90
        await assert_responds_promptly(good_client)
        assert await read_all(flood_streams[0]) == b""  # the longest idle had to go
        newcomer = KeepAliveClient(connect(httpd, nursery, peer_at("192.0.2.8")))
        await assert_responds_promptly(newcomer)
        httpd.server.shutdown()


async def test_full_server_evicts_from_peer_with_most_connections(
    autojump_clock: MockClock,
) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        light_clients = [
            KeepAliveClient(connect(httpd, nursery, peer_at(f"192.0.2.{octet}")))
            for octet in range(12)
        ]
        for client in light_clients:
            await assert_responds_promptly(client)
        for _ in range(8):
            connect(httpd, nursery, peer_at("192.0.2.66"))
        await wait_all_tasks_blocked()
        assert httpd.server.stats.open_conns == SMALL_LIMITS.connections_max
        newcomers = [
            KeepAliveClient(connect(httpd, nursery, peer_at(f"192.0.2.{octet}")))
            for octet in (80, 81)
        ]
        for client in newcomers + light_clients:
            await assert_responds_promptly(client)
        assert [str(peer) for _reason, peer, _ in httpd.rejections] == ["192.0.2.66:50000"] * 2
        httpd.server.shutdown()


async def test_requests_under_way_are_never_evicted(autojump_clock: MockClock) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        for _ in range(SMALL_LIMITS.connections_per_peer_max):
            await connect(httpd, nursery, peer_at("192.0.2.66")).send_all(STUCK_REQUEST)
        await wait_all_tasks_blocked()
        refused_stream = connect(httpd, nursery, peer_at("192.0.2.66"))
        assert (await read_all(refused_stream)).startswith(b"HTTP/1.1 503 ")
        assert httpd.rejection_reasons == [RejectionReason.PEER_CONNECTIONS]
        for octet in range(SMALL_LIMITS.connections_max - SMALL_LIMITS.connections_per_peer_max):
            await connect(httpd, nursery, peer_at(f"192.0.2.{octet}")).send_all(STUCK_REQUEST)
        await wait_all_tasks_blocked()
        refused_stream = connect(httpd, nursery, peer_at("192.0.2.200"))
        assert (await read_all(refused_stream)).startswith(b"HTTP/1.1 503 ")
        assert httpd.rejection_reasons[1:] == [RejectionReason.CONNECTIONS]
        nursery.cancel_scope.cancel()


async def test_unix_connection_limit_applies_per_user(autojump_clock: MockClock) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        for pid in range(SMALL_LIMITS.connections_per_peer_max + 3):
            connect(httpd, nursery, PeerIdentity(credentials=UnixCredentials(pid, 1000, 1000)))
        await wait_all_tasks_blocked()
        assert httpd.server.stats.open_conns == SMALL_LIMITS.connections_per_peer_max
        await assert_responds_promptly(
            KeepAliveClient(
                connect(httpd, nursery, PeerIdentity(credentials=UnixCredentials(5, 0, 0)))
            )
        )
        httpd.server.shutdown()


async def test_throttled_peer_gets_429_with_retry_after(autojump_clock: MockClock) -> None:
    checked_peers: list[PeerIdentity] = []

    def throttle(peer: PeerIdentity) -> float:
        checked_peers.append(peer)
        return 0.0 if len(checked_peers) < 3 else 1.2

    async def handle(request: ServerRequest) -> Response:
        return Response(204)

    httpd = HttpServerHarness()
    httpd.server = HttpServer(
        handle, limits=SMALL_LIMITS, on_error=httpd.errors.append, throttle=throttle
    )
    async with trio.open_nursery() as nursery:
        stream = connect(httpd, nursery, peer_at("192.0.2.1"))
        for _ in range(2):
            await stream.send_all(GET_REQUEST)
            assert await stream.receive_some() == (
                b"HTTP/1.1 204 No Content\r\ncontent-type: application/json\r\n\r\n"
            )
        await stream.send_all(GET_REQUEST)
        response = await stream.receive_some()
        assert response.startswith(b"HTTP/1.1 429 ")
        assert b"\r\nretry-after: 2\r\n" in response
        httpd.server.shutdown()
    assert checked_peers == [peer_at("192.0.2.1")] * 3


# ------------------------------------------------------------------------------------- the end


async def test_shutdown_closes_idle_connections_immediately(autojump_clock: MockClock) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        idle_stream, keepalive_stream = connect(httpd, nursery), connect(httpd, nursery)
        await assert_responds_promptly(KeepAliveClient(keepalive_stream))
        await wait_all_tasks_blocked()
        httpd.server.shutdown()
        assert (await read_all(idle_stream), await read_all(keepalive_stream)) == (b"", b"")
    assert trio.current_time() == 0
    assert httpd.rejection_reasons == []


async def test_request_in_flight_is_completed_at_shutdown(autojump_clock: MockClock) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        stream = connect(httpd, nursery)
        slow_request = b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n"
        await stream.send_all(slow_request + slow_request)
        await wait_all_tasks_blocked()
        httpd.server.shutdown()
        response = await read_all(stream)
    assert response.count(b"HTTP/1.1 200 OK") == 1  # the second was not begun
    assert b"\r\nconnection: close\r\n" in response
    assert response.endswith(b"slow\n")
    assert trio.current_time() == 3


async def test_shutdown_aborts_requests_that_exceed_grace_period(
    autojump_clock: MockClock,
) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        stream = connect(httpd, nursery)
        await stream.send_all(STUCK_REQUEST)
        partial_stream = connect(httpd, nursery)
        await partial_stream.send_all(b"GET /fine HT")
        await wait_all_tasks_blocked()
        httpd.server.shutdown()
        httpd.server.shutdown()
        assert await read_all(stream) == b""
        assert await read_all(partial_stream) == b""
    assert trio.current_time() == SMALL_LIMITS.grace_s
    assert httpd.rejection_reasons == [RejectionReason.GRACE_ENDED] * 2


async def test_shutdown_signals_streams_to_finish(autojump_clock: MockClock) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        stream = connect(httpd, nursery)
        await stream.send_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
        await wait_all_tasks_blocked()
        httpd.server.shutdown()
        assert (await read_all(stream)).endswith(b"data: bye\n\n\r\n0\r\n\r\n")
    assert trio.current_time() == 0


async def test_connection_after_shutdown_is_closed(autojump_clock: MockClock) -> None:
    httpd = HttpServerHarness()
    httpd.server.shutdown()
    async with trio.open_nursery() as nursery:
        assert await read_all(connect(httpd, nursery)) == b""
        assert await read_all(connect(httpd, nursery, received_bytes=GET_REQUEST)) == b""
    assert trio.current_time() == 0


class _MemoryListener(trio.abc.Listener[trio.abc.Stream]):
    """Hands out memory streams."""

    def __init__(self) -> None:
        self.is_closed = False
        self.send_channel, self._receive_channel = trio.open_memory_channel[trio.abc.Stream](10)

    async def accept(self) -> trio.abc.Stream:
        return await self._receive_channel.receive()

    async def aclose(self) -> None:
        self.is_closed = True
        await trio.lowlevel.checkpoint()


async def test_serves_its_listeners_until_the_shutdown(autojump_clock: MockClock) -> None:
    httpd, listeners = HttpServerHarness(), [_MemoryListener(), _MemoryListener()]
    async with trio.open_nursery() as nursery:
        await nursery.start(httpd.server.serve, listeners)
        for listener in listeners:
            client_end, server_end = trio.testing.memory_stream_pair()
            await listener.send_channel.send(server_end)
            await assert_responds_promptly(KeepAliveClient(client_end))
        client_end, server_end = trio.testing.memory_stream_pair()
        await listeners[0].send_channel.send(server_end)
        await client_end.send_all(b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
        await trio.sleep(1)
        httpd.server.shutdown()
        assert (await read_all(client_end)).endswith(b"slow\n")
    assert [listener.is_closed for listener in listeners] == [True, True]
    assert trio.current_time() == 3


async def test_cancellation_stops_server_immediately(autojump_clock: MockClock) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        listener = _MemoryListener()
        await nursery.start(httpd.server.serve, [listener])
        for request in (b"", STUCK_REQUEST, b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n"):
            client_end, server_end = trio.testing.memory_stream_pair()
            await listener.send_channel.send(server_end)
            await client_end.send_all(request)
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert trio.current_time() == 0
    assert listener.is_closed
    assert (httpd.server.stats.open_conns, httpd.closed_stream_names) == (0, ["events"])


# ----------------------------------------------------------------------- interruption, anywhere

PIPELINED_REQUESTS = (
    b"POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n"
    b"3\r\nabc\r\n0\r\n\r\nGET /three HTTP/1.1\r\nHost: x\r\n\r\n"
)


async def _send_and_interrupt(
    server_harness: HttpServerHarness, byte_count: int, interruption: str
) -> None:
    """Sends ``byte_count`` bytes, one by one, lets the server see each; then something happens."""
    async with trio.open_nursery() as nursery:
        good_client = KeepAliveClient(connect(server_harness, nursery, peer_at("192.0.2.7")))
        await assert_responds_promptly(good_client)
        stream = connect(server_harness, nursery, peer_at("192.0.2.66"))
        for offset in range(byte_count):
            await stream.send_all(PIPELINED_REQUESTS[offset : offset + 1])
            await wait_all_tasks_blocked()
        match interruption:
            case "closes":
                await stream.aclose()
            case "half-closes":
                await stream.send_eof()
            case "resets":
                stream.send_stream.close()
                stream.receive_stream.close()
            case "shutdown":
                server_harness.server.shutdown()
            case "cancelled":
                nursery.cancel_scope.cancel()
        await wait_all_tasks_blocked()
        if interruption not in {"shutdown", "cancelled"}:
            await assert_responds_promptly(good_client)
            server_harness.server.shutdown()


@pytest.mark.slow
@pytest.mark.parametrize(
    "interruption", ["closes", "half-closes", "resets", "shutdown", "cancelled"]
)
async def test_interruption_after_any_request_byte_leaks_nothing(
    interruption: str, autojump_clock: MockClock
) -> None:
    for byte_count in range(len(PIPELINED_REQUESTS) + 1):
        httpd = HttpServerHarness()
        began_at = trio.current_time()
        await _send_and_interrupt(httpd, byte_count, interruption)
        assert httpd.errors == []
        assert httpd.server.stats.open_conns == 0
        assert httpd.server.stats.buffered_body_bytes == 0
        assert set(httpd.rejection_reasons) <= {
            RejectionReason.DISCONNECTED,
            RejectionReason.GRACE_ENDED,
        }
        assert trio.current_time() - began_at <= SMALL_LIMITS.grace_s


async def test_interruption_at_any_point_of_response_leaks_nothing(
    autojump_clock: MockClock,
) -> None:
    # The reader takes a piece at a time from a pair that buffers nothing, then leaves.
    for path in (b"/echo", b"/three", b"/flood", b"/events"):
        for chunk_count in range(4):
            httpd = HttpServerHarness()
            async with trio.open_nursery() as nursery:
                client_end, server_end = trio.testing.lockstep_stream_pair()
                nursery.start_soon(httpd.server.serve_stream, server_end)
                await client_end.send_all(b"GET %s HTTP/1.1\r\nHost: x\r\n\r\n" % path)
                for _ in range(chunk_count):
                    with trio.move_on_after(1):
                        await client_end.receive_some(8)
                await client_end.aclose()
                await wait_all_tasks_blocked()
                assert httpd.server.stats.open_conns == 0
            assert httpd.errors == []


async def test_error_in_handler_nursery_during_cancellation_is_reported(
    autojump_clock: MockClock,
) -> None:
    async def raise_on_cancel() -> None:
        try:
            await trio.sleep_forever()
        finally:
            raise ValueError("boom while ending")

    async def handle(request: ServerRequest) -> Response:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(raise_on_cancel)
            nursery.start_soon(trio.sleep_forever)
        raise AssertionError("unreachable")

    httpd = HttpServerHarness()
    httpd.server = HttpServer(handle, limits=SMALL_LIMITS, on_error=httpd.errors.append)
    async with trio.open_nursery() as nursery:
        stream = connect(httpd, nursery)
        await stream.send_all(GET_REQUEST)
        await wait_all_tasks_blocked()
        httpd.server.shutdown()
    assert len(httpd.errors) == 1
    assert httpd.server.stats.open_conns == 0


@pytest.mark.parametrize("name", ["idle_s", "header_bytes_max", "connections_max", "grace_s"])
def test_zero_or_negative_limits_are_rejected(name: str) -> None:
    with pytest.raises(ValueError, match=name):
        HttpLimits(**{name: 0})
    with pytest.raises(ValueError, match=name):
        HttpLimits(**{name: -1})


async def test_zero_body_limit_allows_only_requests_without_body(autojump_clock: MockClock) -> None:
    httpd = HttpServerHarness(HttpLimits(body_bytes_max=0))
    async with trio.open_nursery() as nursery:
        client = KeepAliveClient(connect(httpd, nursery))
        assert (await client.request("/fine"))[0] == 200
        assert (await client.request("/echo", b"x"))[0] == 413
        httpd.server.shutdown()
