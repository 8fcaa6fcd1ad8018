"""Raw clients on memory streams, for the HTTP server's tests."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field, replace

import h11
import trio
import trio.testing

from dnslb.net.http.messages import SSE_TYPE, HttpError, Response, ServerRequest
from dnslb.net.http.server import HttpServer
from dnslb.net.http.server_connection import HttpLimits, RejectionReason
from dnslb.net.listeners import PeerIdentity

type MemoryStream = (
    "trio.StapledStream[trio.testing.MemorySendStream, trio.testing.MemoryReceiveStream]"
)

GET_REQUEST = b"GET /fine HTTP/1.1\r\nHost: x\r\n\r\n"
GET_CLOSE_REQUEST = b"GET /fine HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"

SMALL_LIMITS = HttpLimits(
    header_bytes_max=2048,
    body_bytes_max=10_000,
    bodies_bytes_max=50_000,
    connections_max=20,
    connections_per_peer_max=10,
    handshake_s=5,
    header_s=10,
    body_s=30,
    handler_s=60,
    idle_s=300,
    send_s=20,
    linger_s=2,
    linger_bytes_max=100_000,
    grace_s=7,
)
# Real time must not decide anything, however slow the machine.
LONG_TIMEOUT_LIMITS = replace(
    SMALL_LIMITS,
    handshake_s=3600,
    header_s=3600,
    body_s=3600,
    idle_s=3600,
    send_s=3600,
    linger_s=3600,
    grace_s=3600,
)
HOST = "dns-a.example.org"


@dataclass
class HttpServerHarness:
    """A server with a handler for each kind of behaviour, and a record of its callbacks."""

    limits: HttpLimits = SMALL_LIMITS
    errors: list[Exception] = field(default_factory=list)
    rejections: list[tuple[RejectionReason, PeerIdentity, str]] = field(default_factory=list)
    requests: list[ServerRequest] = field(default_factory=list)
    closed_stream_names: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.server = HttpServer(
            self.handle,
            limits=self.limits,
            on_error=self.errors.append,
            on_refused=lambda *refusal: self.rejections.append(refusal),
        )

    @property
    def rejection_reasons(self) -> list[RejectionReason]:
        return [reason for reason, _peer, _message in self.rejections]

    async def handle(self, request: ServerRequest) -> Response:
        self.requests.append(request)
        match request.path:
            case "/fine":
                return Response(200, b"fine\n", "text/plain")
            case "/echo":
                return Response(200, request.body, "application/octet-stream")
            case "/slow":
                await trio.sleep(3)
                return Response(200, b"slow\n", "text/plain")
            case "/stuck":
                await trio.sleep_forever()
            case "/raises":
                raise ValueError("boom in a handler")
            case "/forbidden":
                raise HttpError(403, "Not for you.")
            case "/flood":
                return Response(200, self._endless_chunks(), "application/octet-stream")
            case "/events":
                events = self._stream_events(request)
                return Response(200, events, SSE_TYPE, heartbeat=b":\n\n", heartbeat_s=5)
            case "/three":
                return Response(200, self._three_chunks(), "text/plain")
            case "/raises-in-stream":
                return Response(200, self._raise_mid_stream(), "text/plain")
        raise HttpError(404, "Not found.")

    async def _endless_chunks(self) -> AsyncIterator[bytes]:
        try:
            while True:
                yield b"x" * 65536
        finally:
            self.closed_stream_names.append("flood")

    async def _stream_events(self, request: ServerRequest) -> AsyncIterator[bytes]:
        try:
            yield b"data: first\n\n"
            await request.stop_event.wait()
            yield b"data: bye\n\n"
        finally:
            self.closed_stream_names.append("events")

    async def _three_chunks(self) -> AsyncIterator[bytes]:
        for chunk in (b"one ", b"", b"two ", b"three"):
            yield chunk

    async def _raise_mid_stream(self) -> AsyncIterator[bytes]:
        yield b"one"
        raise ValueError("boom in a stream")


def connect(
    server_harness: HttpServerHarness,
    nursery: trio.Nursery,
    peer: PeerIdentity | None = None,
    received_bytes: bytes = b"",
) -> MemoryStream:
    """A new client's end of a memory stream whose other end the server serves."""
    client_end, server_end = trio.testing.memory_stream_pair()

    async def serve() -> None:
        await server_harness.server.serve_stream(server_end, received=received_bytes, peer=peer)

    nursery.start_soon(serve)
    return client_end


async def read_all(stream: trio.abc.ReceiveStream) -> bytes:
    """Read until the server closes the connection."""
    buffer = bytearray()
    async for chunk in stream:
        buffer += chunk
    return bytes(buffer)


async def send_request(
    server_harness: HttpServerHarness,
    nursery: trio.Nursery,
    raw_request: bytes,
    peer: PeerIdentity | None = None,
) -> bytes:
    """Send ``raw_request`` on a new connection, and return everything received until the server
    closes it.
    """
    stream = connect(server_harness, nursery, peer)
    await stream.send_all(raw_request)
    return await read_all(stream)


class KeepAliveClient:
    """A well-behaved client with one connection kept alive, by h11's other half."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self.stream = stream
        self.h11_connection = h11.Connection(h11.CLIENT)

    async def request(self, path: str = "/fine", body: bytes = b"") -> tuple[int, bytes]:
        """Send a request, and return the response's status and body."""
        if self.h11_connection.our_state is h11.DONE:
            self.h11_connection.start_next_cycle()
        headers = [("Host", "x"), ("Content-Length", str(len(body)))]
        method = "POST" if body else "GET"
        request = h11.Request(method=method, target=path, headers=headers)
        for event in (request, h11.Data(data=body), h11.EndOfMessage()):
            data = self.h11_connection.send(event)
            if data:
                await self.stream.send_all(data)
        status, response_body = 0, bytearray()
        while True:
            response_event = self.h11_connection.next_event()
            if response_event is h11.NEED_DATA:
                self.h11_connection.receive_data(bytes(await self.stream.receive_some()))
            elif isinstance(response_event, h11.Response):
                status = response_event.status_code
            elif isinstance(response_event, h11.Data):
                response_body += response_event.data
            elif isinstance(response_event, h11.EndOfMessage):
                return status, bytes(response_body)
            else:
                raise AssertionError(f"unexpected {response_event!r}")


async def assert_responds_promptly(client: KeepAliveClient) -> None:
    """Assert that another client's request is served without any delay on the mock clock."""
    began_at = trio.current_time()
    assert await client.request("/fine") == (200, b"fine\n")
    assert trio.current_time() == began_at
