"""Requests and responses on one connection with a well-behaved client."""

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from dnslb.net.http.server_connection import RejectionReason
from dnslb.net.listeners import PeerIdentity
from tests.net.raw_clients import (
    GET_CLOSE_REQUEST,
    GET_REQUEST,
    HttpServerHarness,
    KeepAliveClient,
    assert_responds_promptly,
    connect,
    read_all,
    send_request,
)


@pytest.fixture
def server_harness() -> HttpServerHarness:
    return HttpServerHarness()


async def test_response_has_content_length_and_keeps_connection_alive(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    stream = connect(server_harness, nursery)
    await stream.send_all(GET_REQUEST)
    assert await stream.receive_some() == (
        b"HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: 5\r\n\r\nfine\n"
    )
    await stream.send_all(GET_CLOSE_REQUEST)
    assert (await read_all(stream)).endswith(b"\r\nConnection: close\r\n\r\nfine\n")
    assert server_harness.server.stats.requests == 2


async def test_handler_receives_method_path_parameters_headers_body_and_peer(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    peer = PeerIdentity(address=("192.0.2.1", 5))
    await send_request(
        server_harness,
        nursery,
        b"POST /echo?a=1&b=%20&a=2 HTTP/1.1\r\nHost: x\r\nX-Agent-Name: a\r\nx-agent-name: b\r\n"
        b"Connection: close\r\nContent-Length: 2\r\n\r\nhi",
        peer,
    )
    (request,) = server_harness.requests
    assert (request.method, request.path, request.body) == ("POST", "/echo", b"hi")
    assert request.parameters == {"a": "2", "b": " "}
    assert request.headers["x-agent-name"] == "a, b"
    assert request.peer == peer


async def test_pipelined_requests_are_served_in_order(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    echo_head = b"POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n"
    response = await send_request(
        server_harness, nursery, echo_head + b"one" + echo_head + b"two" + GET_CLOSE_REQUEST
    )
    assert response.count(b"HTTP/1.1 200 OK") == 3
    assert response.index(b"one") < response.index(b"two") < response.index(b"fine")
    assert server_harness.rejection_reasons == []


async def test_http_1_0_closes_after_the_response(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    response = await send_request(server_harness, nursery, b"GET /fine HTTP/1.0\r\n\r\n")
    assert response.startswith(b"HTTP/1.1 200 OK")
    assert response.endswith(b"\r\n\r\nfine\n")


async def test_a_stream_to_http_1_0_is_not_chunked(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    response = await send_request(server_harness, nursery, b"GET /three HTTP/1.0\r\n\r\n")
    assert response.endswith(b"\r\n\r\none two three")
    assert b"chunked" not in response


async def test_streamed_response_is_chunked_and_terminated(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    response = await send_request(
        server_harness, nursery, b"GET /three HTTP/1.1\r\nHost: x\r\n\r\n"
    )
    assert b"Transfer-Encoding: chunked" in response
    assert response.endswith(b"\r\n\r\n4\r\none \r\n4\r\ntwo \r\n5\r\nthree\r\n0\r\n\r\n")


@pytest.mark.parametrize("path", [b"/fine", b"/three", b"/events", b"/raises", b"/nowhere"])
async def test_head_has_no_body(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock, path: bytes
) -> None:
    response = await send_request(
        server_harness, nursery, b"HEAD %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n" % path
    )
    assert response.endswith(b"\r\n\r\n")
    assert response.count(b"\r\n\r\n") == 1
    if path == b"/fine":
        assert b"content-length: 5" in response


async def test_expect_100_continue_gets_interim_response(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    stream = connect(server_harness, nursery)
    await stream.send_all(
        b"POST /echo HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nConnection: close\r\n"
        b"Content-Length: 2\r\n\r\n"
    )
    assert await stream.receive_some() == b"HTTP/1.1 100 \r\n\r\n"
    await stream.send_all(b"hi")
    assert (await read_all(stream)).endswith(b"\r\n\r\nhi")


async def test_expect_100_continue_with_oversized_body_returns_413(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    stream = connect(server_harness, nursery)
    await stream.send_all(
        b"POST /echo HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 99999\r\n\r\n"
    )
    assert (await stream.receive_some()).startswith(b"HTTP/1.1 413 ")


async def test_previously_received_bytes_are_part_of_the_request(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    stream = connect(server_harness, nursery, received_bytes=GET_CLOSE_REQUEST[:7])
    await stream.send_all(GET_CLOSE_REQUEST[7:])
    assert (await read_all(stream)).endswith(b"fine\n")
    prefilled_stream = connect(server_harness, nursery, received_bytes=GET_CLOSE_REQUEST)
    assert (await read_all(prefilled_stream)).endswith(b"fine\n")


async def test_handler_error_response_keeps_connection_alive(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    client = KeepAliveClient(connect(server_harness, nursery))
    assert await client.request("/forbidden") == (403, b"Not for you.\n")
    await assert_responds_promptly(client)


async def test_handler_exception_returns_500_and_keeps_connection_alive(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    client = KeepAliveClient(connect(server_harness, nursery))
    status, text = await client.request("/raises")
    assert status == 500
    assert b"boom" not in text
    await assert_responds_promptly(client)
    (error,) = server_harness.errors
    assert str(error) == "boom in a handler"
    assert error.__notes__ == ["while handling GET /raises for an unnamed peer"]
    assert server_harness.server.stats.rejections[RejectionReason.HANDLER_FAILED] == 1


async def test_handler_timeout_returns_503(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    client = KeepAliveClient(connect(server_harness, nursery))
    status, text = await client.request("/stuck")
    assert (status, trio.current_time()) == (503, server_harness.limits.handler_s)
    assert b"may have taken effect" in text
    assert server_harness.rejection_reasons == [RejectionReason.HANDLER_TIMEOUT]
    await assert_responds_promptly(client)


async def test_exception_in_stream_aborts_only_that_connection(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    good_client = KeepAliveClient(connect(server_harness, nursery))
    response = await send_request(
        server_harness, nursery, b"GET /raises-in-stream HTTP/1.1\r\nHost: x\r\n\r\n"
    )
    assert response.endswith(b"\r\n\r\n3\r\none\r\n")  # no final chunk: the client sees the cut
    assert [str(error) for error in server_harness.errors] == ["boom in a stream"]
    assert server_harness.rejection_reasons == []
    assert server_harness.server.stats.rejections[RejectionReason.STREAM_FAILED] == 1
    await assert_responds_promptly(good_client)


async def test_idle_stream_sends_heartbeats(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    stream = connect(server_harness, nursery)
    await stream.send_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
    response_head = await stream.receive_some()
    assert b"content-type: text/event-stream\r\ncache-control: no-store" in response_head
    assert await stream.receive_some() == b"d\r\ndata: first\n\n\r\n"
    for heartbeat_number in (1, 2, 3):
        assert await stream.receive_some() == b"3\r\n:\n\n\r\n"
        assert trio.current_time() == 5 * heartbeat_number
    await stream.aclose()


async def test_client_disconnect_releases_stream_immediately(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    stream = connect(server_harness, nursery)
    await stream.send_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
    await stream.receive_some()
    await trio.testing.wait_all_tasks_blocked()
    await stream.aclose()
    await trio.testing.wait_all_tasks_blocked()
    assert server_harness.closed_stream_names == ["events"]
    assert server_harness.server.stats.open_conns == 0
    assert (trio.current_time(), server_harness.errors, server_harness.rejection_reasons) == (
        0,
        [],
        [],
    )


async def test_idle_connection_is_closed_silently_after_timeout(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    stream = connect(server_harness, nursery)
    await stream.send_all(GET_REQUEST)
    await stream.receive_some()
    assert await read_all(stream) == b""
    assert trio.current_time() == server_harness.limits.idle_s
    assert server_harness.rejection_reasons == []


async def test_half_closed_client_still_receives_response(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    stream = connect(server_harness, nursery)
    await stream.send_all(b"GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
    await stream.send_eof()
    assert (await read_all(stream)).endswith(b"slow\n")


async def test_buffered_body_bytes_are_counted_until_released(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    stream = connect(server_harness, nursery)
    await stream.send_all(b"POST /slow HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n")
    await stream.send_all(b"12345")
    await trio.testing.wait_all_tasks_blocked()
    assert server_harness.server.stats.buffered_body_bytes == 5
    await stream.send_all(b"6789")
    await trio.testing.wait_all_tasks_blocked()
    assert server_harness.server.stats.buffered_body_bytes == 9
    await stream.receive_some()
    await trio.testing.wait_all_tasks_blocked()
    assert server_harness.server.stats.buffered_body_bytes == 0


async def test_exceeding_total_body_size_limit_returns_503(
    server_harness: HttpServerHarness, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    request_head = b"POST /stuck HTTP/1.1\r\nHost: x\r\nContent-Length: 10000\r\n\r\n"
    for _ in range(5):
        await connect(server_harness, nursery, PeerIdentity(address=("192.0.2.1", 1))).send_all(
            request_head + b"x" * 10_000
        )
    await trio.testing.wait_all_tasks_blocked()
    response = await send_request(server_harness, nursery, request_head + b"x")
    assert response.startswith(b"HTTP/1.1 503 ")
    assert b"retry-after: 1\r\n" in response
    assert server_harness.rejection_reasons[0] is RejectionReason.BODIES_SIZE
    await assert_responds_promptly(KeepAliveClient(connect(server_harness, nursery)))
    nursery.cancel_scope.cancel()
