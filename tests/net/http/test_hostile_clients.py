"""Each hostile client gets an error or is disconnected, and other clients are not affected."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import chain, repeat

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from dnslb.net.http.server_connection import RejectionReason
from dnslb.net.listeners import PeerIdentity
from tests.net.raw_clients import (
    SMALL_LIMITS,
    HttpServerHarness,
    KeepAliveClient,
    assert_responds_promptly,
    connect,
    read_all,
)

POST_HEAD = b"POST /echo HTTP/1.1\r\nHost: x\r\n"
CLOSE_HEADER = b"Connection: close\r\n\r\n"


@dataclass(frozen=True)
class Attack:
    """Pieces sent with a pause after each, until the server has had enough."""

    name: str
    pieces: Callable[[], Iterator[bytes]]
    response_prefix: bytes  # how it begins; empty: the connection just ends
    kind: RejectionReason | None
    pause_s: float = 0.0
    closed_at: float = 0.0  # when the server has closed the connection


def fixed_chunks(*chunks: bytes) -> Callable[[], Iterator[bytes]]:
    return lambda: iter(chunks)


def endless_chunks(first_chunk: bytes, chunk: bytes) -> Callable[[], Iterator[bytes]]:
    return lambda: chain([first_chunk], repeat(chunk))


# A client that goes on sending keeps us listening for `linger_s` after the refusal, no longer.
ATTACKS = [
    Attack("silent", fixed_chunks(), b"", RejectionReason.HEADER_TIMEOUT, closed_at=10),
    Attack(
        "header drip",
        endless_chunks(b"GET /fine HTTP/1.1\r\n", b"X-a: b\r\n"),
        b"HTTP/1.1 408 ",
        RejectionReason.HEADER_TIMEOUT,
        pause_s=1,
        closed_at=10 + 2,
    ),
    Attack(
        "header drip, byte by byte",
        endless_chunks(b"G", b"E"),
        b"HTTP/1.1 408 ",
        RejectionReason.HEADER_TIMEOUT,
        pause_s=1,
        closed_at=10 + 2,
    ),
    Attack(
        "body drip",
        endless_chunks(POST_HEAD + b"Content-Length: 1000\r\n\r\n", b"x"),
        b"HTTP/1.1 408 ",
        RejectionReason.BODY_TIMEOUT,
        pause_s=1,
        closed_at=30 + 2,
    ),
    Attack(
        "chunked body drip",
        endless_chunks(POST_HEAD + b"Transfer-Encoding: chunked\r\n\r\n", b"1\r\nx\r\n"),
        b"HTTP/1.1 408 ",
        RejectionReason.BODY_TIMEOUT,
        pause_s=1,
        closed_at=30 + 2,
    ),
    Attack(
        "body that never comes",
        fixed_chunks(POST_HEAD + b"Content-Length: 1000\r\n\r\n"),
        b"HTTP/1.1 408 ",
        RejectionReason.BODY_TIMEOUT,
        closed_at=30 + 2,
    ),
    Attack(
        "oversized length",
        fixed_chunks(POST_HEAD + b"Content-Length: 100000000\r\n\r\n"),
        b"HTTP/1.1 413 ",
        RejectionReason.BODY_SIZE,
    ),
    Attack(
        "absurd length",
        fixed_chunks(POST_HEAD + b"Content-Length: " + b"9" * 19 + b"\r\n\r\n"),
        b"HTTP/1.1 413 ",
        RejectionReason.BODY_SIZE,
    ),
    Attack(
        "endless chunked body",
        endless_chunks(
            POST_HEAD + b"Transfer-Encoding: chunked\r\n\r\n", b"1000\r\n" + b"z" * 4096 + b"\r\n"
        ),
        b"HTTP/1.1 413 ",
        RejectionReason.BODY_SIZE,
    ),
    Attack(
        "endless tiny chunks",
        endless_chunks(POST_HEAD + b"Transfer-Encoding: chunked\r\n\r\n", b"1\r\nz\r\n" * 1000),
        b"HTTP/1.1 413 ",
        RejectionReason.BODY_SIZE,
    ),
    Attack(
        "endless chunk extension",
        endless_chunks(POST_HEAD + b"Transfer-Encoding: chunked\r\n\r\n1;", b"x" * 1000),
        b"HTTP/1.1 431 ",
        RejectionReason.HEADER_SIZE,
    ),
    Attack(
        "endless trailers",
        endless_chunks(POST_HEAD + b"Transfer-Encoding: chunked\r\n\r\n0\r\n", b"a: b\r\n" * 100),
        b"HTTP/1.1 431 ",
        RejectionReason.HEADER_SIZE,
    ),
    Attack(
        "huge header",
        endless_chunks(b"GET /fine HTTP/1.1\r\nHost: x\r\nA: ", b"a" * 4096),
        b"HTTP/1.1 431 ",
        RejectionReason.HEADER_SIZE,
    ),
    Attack(
        "huge header in one piece",
        fixed_chunks(b"GET /fine HTTP/1.1\r\nHost: x\r\nA: " + b"a" * 4096 + b"\r\n\r\n"),
        b"HTTP/1.1 431 ",
        RejectionReason.HEADER_SIZE,
    ),
    Attack(
        "huge target in one piece",
        fixed_chunks(b"GET /" + b"a" * 4096 + b" HTTP/1.1\r\nHost: x\r\n\r\n"),
        b"HTTP/1.1 431 ",
        RejectionReason.HEADER_SIZE,
    ),
    Attack(
        "garbage",
        fixed_chunks(b"\x00\x01\x02 hello\r\n\r\n"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "TLS to a plain port",
        fixed_chunks(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "length and chunked",
        fixed_chunks(
            POST_HEAD + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET /x"
        ),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "chunked in HTTP/1.0",
        fixed_chunks(b"POST /echo HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "unknown coding",
        fixed_chunks(POST_HEAD + b"Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\n"),
        b"HTTP/1.1 501 ",
        RejectionReason.UNSUPPORTED,
    ),
    Attack(
        "two lengths",
        fixed_chunks(POST_HEAD + b"Content-Length: 5\r\nContent-Length: 6\r\n\r\nhello!"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "negative length",
        fixed_chunks(POST_HEAD + b"Content-Length: -1\r\n\r\n"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "signed length",
        fixed_chunks(POST_HEAD + b"Content-Length: +5\r\n\r\nhello"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "bad chunk length",
        fixed_chunks(POST_HEAD + b"Transfer-Encoding: chunked\r\n\r\n0x5\r\nhello\r\n0\r\n\r\n"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "space before the colon",
        fixed_chunks(POST_HEAD + b"Content-Length : 5\r\n\r\nhello"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "no host",
        fixed_chunks(b"GET /fine HTTP/1.1\r\n\r\n"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "two hosts",
        fixed_chunks(b"GET /fine HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "non-ascii target",
        fixed_chunks(b"GET /\xff\xfe HTTP/1.1\r\nHost: x\r\n\r\n"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "target that is not UTF-8",
        fixed_chunks(b"GET /%ff%fe HTTP/1.1\r\nHost: x\r\n\r\n"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "target that is no path",
        fixed_chunks(b"GET fine HTTP/1.1\r\nHost: x\r\n\r\n"),
        b"HTTP/1.1 400 ",
        RejectionReason.MALFORMED,
    ),
    Attack(
        "unknown expectation",
        fixed_chunks(POST_HEAD + b"Expect: a miracle\r\nContent-Length: 1\r\n\r\n"),
        b"HTTP/1.1 417 ",
        RejectionReason.UNSUPPORTED,
    ),
    Attack(
        "proxying",
        fixed_chunks(b"CONNECT x:443 HTTP/1.1\r\nHost: x:443\r\n\r\n"),
        b"HTTP/1.1 501 ",
        RejectionReason.UNSUPPORTED,
    ),
    Attack(
        "HTTP/2 by prior knowledge",
        fixed_chunks(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
        b"HTTP/1.1 505 ",
        RejectionReason.UNSUPPORTED,
    ),
    Attack(
        "websocket upgrade",
        fixed_chunks(
            b"GET /fine HTTP/1.1\r\nHost: x\r\nConnection: upgrade, close\r\nUpgrade: websocket\r\n"
            b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        ),
        b"HTTP/1.1 200 ",  # ignoring an upgrade is also valid
        None,
    ),
    Attack(
        "h2c upgrade",
        fixed_chunks(
            b"GET /fine HTTP/1.1\r\nHost: x\r\nConnection: Upgrade, HTTP2-Settings, close\r\n"
            b"Upgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQCAAAAAAIAAAAA\r\n\r\n"
        ),
        b"HTTP/1.1 200 ",
        None,
    ),
]


@pytest.mark.slow
@pytest.mark.parametrize("attack", ATTACKS, ids=lambda attack: attack.name)
async def test_malicious_request_is_rejected_without_affecting_other_clients(
    attack: Attack, autojump_clock: MockClock
) -> None:
    httpd = HttpServerHarness()
    response = bytearray()
    sent_bytes = 0
    async with trio.open_nursery() as nursery:
        good_client = KeepAliveClient(
            connect(httpd, nursery, PeerIdentity(address=("192.0.2.7", 1)))
        )
        attacker_stream = connect(httpd, nursery, PeerIdentity(address=("192.0.2.66", 1)))

        async def read_response(*, task_status: trio.TaskStatus[None]) -> None:
            task_status.started()
            response.extend(await read_all(attacker_stream))

        await nursery.start(read_response)
        for chunk in attack.pieces():
            try:
                await attacker_stream.send_all(chunk)
            except trio.BrokenResourceError:
                break
            sent_bytes += len(chunk)
            await trio.testing.wait_all_tasks_blocked()
            await assert_responds_promptly(good_client)
            await trio.sleep(attack.pause_s)
        else:
            if attack.closed_at:
                await trio.sleep_until(attack.closed_at - 0.5)
                await assert_responds_promptly(good_client)
            elif attack.kind is not None:
                await attacker_stream.send_eof()  # a client that disconnects on request
        await trio.testing.wait_all_tasks_blocked()
        await assert_responds_promptly(good_client)
        await good_client.stream.aclose()
        if attack.closed_at:
            await trio.sleep_until(attack.closed_at + attack.pause_s)
        await trio.testing.wait_all_tasks_blocked()
        assert httpd.server.stats.open_conns == 0
    assert trio.current_time() <= attack.closed_at + attack.pause_s
    assert bytes(response).startswith(attack.response_prefix)
    assert bool(response) == bool(attack.response_prefix)
    assert httpd.rejection_reasons == ([] if attack.kind is None else [attack.kind])
    assert httpd.errors == []
    assert httpd.server.stats.buffered_body_bytes == 0
    assert all(request.path == "/fine" for request in httpd.requests)
    assert sent_bytes <= SMALL_LIMITS.linger_bytes_max + SMALL_LIMITS.body_bytes_max + 200_000


@pytest.mark.parametrize("path", ["/flood", "/events"])
async def test_stalled_reader_is_disconnected_after_send_timeout(
    path: str, autojump_clock: MockClock
) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        good_client = KeepAliveClient(
            connect(httpd, nursery, PeerIdentity(address=("192.0.2.7", 1)))
        )
        await assert_responds_promptly(good_client)
        # Nothing is sent on this pair that is not being read at the same moment.
        client_end, server_end = trio.testing.lockstep_stream_pair()
        nursery.start_soon(httpd.server.serve_stream, server_end)
        await client_end.send_all(b"GET %s HTTP/1.1\r\nHost: x\r\n\r\n" % path.encode())
        await trio.sleep(SMALL_LIMITS.send_s - 1)
        await assert_responds_promptly(good_client)
        assert httpd.server.stats.open_conns == 2
        await trio.sleep(2)
        assert httpd.server.stats.open_conns == 1
        assert httpd.rejection_reasons == [RejectionReason.SEND_TIMEOUT]
        await good_client.stream.aclose()


@pytest.mark.parametrize("path", ["/flood", "/events"])
async def test_a_stalled_reader_does_not_hold_up_the_shutdown(
    path: str, autojump_clock: MockClock
) -> None:
    httpd = HttpServerHarness()
    async with trio.open_nursery() as nursery:
        client_end, server_end = trio.testing.lockstep_stream_pair()
        nursery.start_soon(httpd.server.serve_stream, server_end)
        await client_end.send_all(b"GET %s HTTP/1.1\r\nHost: x\r\n\r\n" % path.encode())
        await client_end.receive_some()
        await trio.testing.wait_all_tasks_blocked()
        httpd.server.shutdown()
    assert trio.current_time() == SMALL_LIMITS.grace_s
    assert httpd.closed_stream_names == [path[1:]]
    assert httpd.rejection_reasons == [RejectionReason.GRACE_ENDED]


@pytest.mark.slow
async def test_a_buffer_full_of_tiny_chunks_does_not_hold_up_the_loop(
    autojump_clock: MockClock,
) -> None:
    httpd = HttpServerHarness()
    loop_iterations = 0

    async def count_iterations() -> None:
        nonlocal loop_iterations
        while True:
            await trio.lowlevel.checkpoint()
            loop_iterations += 1

    async with trio.open_nursery() as nursery:
        stream = connect(httpd, nursery)
        chunked_body = b"1\r\nx\r\n" * 5000 + b"0\r\n\r\n"
        await stream.send_all(
            POST_HEAD + b"Transfer-Encoding: chunked\r\n" + CLOSE_HEADER + chunked_body
        )
        nursery.start_soon(count_iterations)
        assert (await read_all(stream)).endswith(b"x" * 5000)
        nursery.cancel_scope.cancel()
    assert loop_iterations >= 5000
