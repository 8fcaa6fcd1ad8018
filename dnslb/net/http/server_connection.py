"""Handles one client connection of the HTTP/1.1 server, enforcing all size and time limits."""

import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from math import ceil

import h11
import trio

from dnslb.net.clock import mono_s
from dnslb.net.http.client_presence import DisconnectDetector
from dnslb.net.http.messages import (
    TEXT,
    Handler,
    Headers,
    HttpError,
    Response,
    ServerRequest,
    reason_phrase,
    split_target,
)
from dnslb.net.listeners import PeerIdentity


@dataclass(frozen=True, slots=True)
class HttpLimits:
    """The size and time limits of an HTTP server. A ``body_bytes_max`` of 0 forbids request bodies.

    ``idle_s`` must be well above the interval at which clients post. Otherwise each request races
    with the closing of its connection.
    """

    header_bytes_max: int = 16 * 1024
    body_bytes_max: int = 1024 * 1024
    bodies_bytes_max: int = 64 * 1024 * 1024
    """Limit on the total size of all request bodies in memory. Beyond it, requests get a 503."""
    connections_max: int = 1024
    connections_per_peer_max: int = 256
    """Connection limit per address or local user. Many agents may share one address."""

    handshake_s: float = 5.0
    header_s: float = 10.0
    """Timeout for receiving a request's headers, and for the first byte on a new connection."""
    body_s: float = 30.0
    handler_s: float = 60.0
    """Timeout for a handler to return its response, not including streaming."""
    idle_s: float = 300.0
    send_s: float = 30.0
    """Timeout for one write, which disconnects clients that stop reading."""
    linger_s: float = 2.0
    linger_bytes_max: int = 8 * 1024 * 1024
    """How much input to discard after a rejection, so that a TCP reset does not lose the response.
    """
    grace_s: float = 5.0
    """How long requests in progress may continue after shutdown."""

    def __post_init__(self) -> None:
        for name in self.__slots__:
            value = getattr(self, name)
            if value < 0 or (value == 0 and name != "body_bytes_max"):
                raise ValueError(f"{name} must be above 0, not {value}")


class RejectionReason(StrEnum):
    """The reason for rejecting a client or aborting its request. The values are metric labels."""

    CONNECTIONS = "connections"
    PEER_CONNECTIONS = "peer_connections"
    EVICTED = "evicted"  # An idle connection was closed to make room for another.
    HANDSHAKE_TIMEOUT = "handshake_timeout"
    HANDSHAKE_FAILED = "handshake_failed"
    HEADER_TIMEOUT = "header_timeout"
    HEADER_SIZE = "header_size"
    BODY_TIMEOUT = "body_timeout"
    BODY_SIZE = "body_size"
    BODIES_SIZE = "bodies_size"
    MALFORMED = "malformed"
    UNSUPPORTED = "unsupported"
    HTTP2 = "http2"  # An HTTP/2 or gRPC client connected to the Raft port.
    THROTTLED = "throttled"
    HANDLER_TIMEOUT = "handler_timeout"
    HANDLER_FAILED = "handler_failed"
    STREAM_FAILED = "stream_failed"
    SEND_TIMEOUT = "send_timeout"
    DISCONNECTED = "disconnected"  # the client disconnected during a request or response
    GRACE_ENDED = "grace_ended"  # A request outlasted the shutdown grace period.


class RequestRejected(HttpError):
    """The server rejects a request before it reaches the handler, and closes the connection."""

    def __init__(
        self, reason: RejectionReason, status: int, message: str, headers: Headers = ()
    ) -> None:
        super().__init__(status, message, headers)
        self.reason = reason


@dataclass(slots=True)
class HttpStats:
    """An HTTP server's counters.

    ``open_conns`` and ``buffered_body_bytes`` are gauges; the rest are cumulative.
    """

    open_conns: int = 0
    buffered_body_bytes: int = 0
    accepted_connections: int = 0
    requests: int = 0
    answers: Counter[int] = field(default_factory=Counter)
    """Responses by status code, including the server's own rejections."""
    rejections: Counter[RejectionReason] = field(default_factory=Counter)


type Throttle = Callable[[PeerIdentity], float]
"""A rate limiter: returns the seconds that a peer must wait, or 0 to admit and count the request.
"""

type OnRefused = Callable[[RejectionReason, PeerIdentity, str], None]
"""A callback for each rejection, with a message for the log. It must rate-limit its own logging."""


@dataclass(slots=True)
class ServerState:
    """The state shared by all connections to one server."""

    handler: Handler
    limits: HttpLimits
    on_error: Callable[[Exception], None]
    on_refused: OnRefused
    throttle: Throttle | None
    stats: HttpStats = field(default_factory=HttpStats)
    stop_event: trio.Event = field(default_factory=trio.Event)


class ClientState:
    """The server's record of one connection: its peer, idle state and cancel scopes."""

    def __init__(self, server_state: ServerState, peer: PeerIdentity) -> None:
        self.server_state = server_state
        self.peer = peer
        self.limit_key = peer.limit_key
        self.connection_scope = trio.CancelScope()
        """The cancel scope of the whole connection. Shutdown gives it a deadline."""
        self.idle_since: float | None = None
        self._idle_scope: trio.CancelScope | None = None

    @contextlib.contextmanager
    def mark_idle(self, timeout_s: float) -> Iterator[trio.CancelScope]:
        """Mark the connection as idle while the context is active, so that the server may close it.

        The yielded scope is cancelled after ``timeout_s`` seconds, or when `close_if_idle` is
        called.
        """
        now = mono_s()
        with trio.CancelScope(deadline=now + timeout_s) as scope:
            self._idle_scope = scope
            self.idle_since = now
            if self.server_state.stop_event.is_set():
                scope.cancel()
            try:
                yield scope
            finally:
                self._idle_scope = self.idle_since = None

    def close_if_idle(self) -> None:
        """Close the connection if it is idle, and stop counting it as idle."""
        if self._idle_scope is not None:
            self._idle_scope.cancel()
            self._idle_scope = self.idle_since = None

    def report_rejection(self, reason: RejectionReason, message: str) -> None:
        """Count and report a rejection."""
        self.server_state.stats.rejections[reason] += 1
        self.server_state.on_refused(reason, self.peer, message)

    def report_error(self, reason: RejectionReason, error: Exception, activity: str) -> None:
        """Count and report an exception, noting what the server was doing for which peer."""
        error.add_note(f"while {activity} for {self.peer}")
        self.server_state.stats.rejections[reason] += 1
        self.server_state.on_error(error)


type SendBytes = Callable[[bytes], Awaitable[None]]


class _SerializedSender:
    """Serializes writes to a stream and records the time of the last one."""

    def __init__(self, send: SendBytes) -> None:
        self._send = send
        self._lock = trio.Lock()
        self.last_send_at = mono_s()

    async def send(self, data: bytes) -> None:
        async with self._lock:
            await self._send(data)
            self.last_send_at = mono_s()


async def send_stream(
    body: AsyncIterator[bytes],
    send: SendBytes,
    wait_disconnect: Callable[[], Awaitable[None]],
    *,
    heartbeat: bytes = b"",
    heartbeat_s: float = 0.0,
) -> bool:
    """Stream ``body`` item by item, with heartbeats in between.

    Returns True if everything was sent, and False if ``wait_disconnect`` reports a disconnect
    first. Exceptions from ``send`` or ``body`` are raised directly, not in an exception group, and
    no task is left running. ``body`` is not closed; use `close_stream`.
    """
    sender = _SerializedSender(send)
    failures: list[Exception] = []
    is_complete = False

    async def watch_for_disconnect() -> None:
        # Without this task, an idle stream would never notice that the client disconnected.
        await wait_disconnect()
        nursery.cancel_scope.cancel()

    async def heartbeat_until_failure() -> None:
        try:
            while True:
                due_mono = sender.last_send_at + heartbeat_s
                if mono_s() < due_mono:
                    await trio.sleep_until(due_mono)
                else:
                    await sender.send(heartbeat)
        except Exception as error:  # noqa: BLE001  # raised again below, out of the nursery
            failures.append(error)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch_for_disconnect)
        if heartbeat:
            nursery.start_soon(heartbeat_until_failure)
        try:
            async for chunk in body:
                if chunk:  # Skip empty items, because an empty chunk would end a chunked response.
                    await sender.send(chunk)
            is_complete = True
        except Exception as error:  # noqa: BLE001  # raised again below, out of the nursery
            failures.append(error)
        nursery.cancel_scope.cancel()
    if failures:
        raise failures[0]
    return is_complete


async def close_stream(body: AsyncIterator[bytes], timeout_s: float) -> None:
    """Close an async generator within ``timeout_s`` seconds, even during cancellation."""
    aclose = getattr(body, "aclose", None)
    if aclose is not None:
        with trio.move_on_after(timeout_s, shield=True):
            await aclose()


READ_BYTES = 64 * 1024


class ClientDisconnected(Exception):
    """The client disconnected or is too slow, so no response can be sent.

    If the exception has a message, the server counts and reports the disconnect. Without one, it is
    ignored.
    """


class HttpServerConnection:
    """Serves HTTP/1.1 requests on one connection, using h11, until either side closes it.

    A request is handled only if it was read completely within the limits and its framing is
    unambiguous (RFC 9112 6.3 and 11.2). Any rejection closes the connection. Exceptions from
    handlers and streams are counted and passed to ``on_error``. Upgrade requests are ignored, as
    RFC 9110 7.8 allows, and no Date header is sent (6.6.1).

    ``prefix`` holds bytes that were read from the stream to detect the protocol.
    """

    def __init__(self, client: ClientState, stream: trio.abc.Stream, prefix: bytes = b"") -> None:
        self._client = client
        self._server = client.server_state
        self._limits = client.server_state.limits
        self._stats = client.server_state.stats
        self._stream = stream
        self._presence = DisconnectDetector(stream)
        self._h11 = h11.Connection(
            h11.SERVER, max_incomplete_event_size=self._limits.header_bytes_max
        )
        self._body_bytes = 0
        self._is_first_request = True
        self._has_rejected_request = False
        if prefix:
            self._h11.receive_data(prefix)

    async def run(self) -> None:
        """Serve requests until the connection should be closed. Raises only on cancellation."""
        try:
            while await self._serve_request():
                self._h11.start_next_cycle()
            if self._has_rejected_request or self._h11.trailing_data[0]:
                await self._linger()
        except ClientDisconnected as error:
            if error.args:
                self._client.report_rejection(RejectionReason.DISCONNECTED, str(error))

    # ---------------------------------------------------------------- one request, one answer

    async def _serve_request(self) -> bool:
        """Serve one request. Return whether the connection can be reused for another."""
        try:
            if not await self._wait_first_byte():
                return False
            request = await self._read_request()
            self._stats.requests += 1
            response = await self._handle(request)
            await self._respond(request.method, response)
        except RequestRejected as rejection:
            await self._reject_request(rejection)
            return False
        except h11.RemoteProtocolError as error:
            await self._reject_request(_to_rejection(error))
            return False
        finally:
            self._release_body()
        return self._h11.our_state is h11.DONE and self._h11.their_state is h11.DONE

    async def _wait_first_byte(self) -> bool:
        """Wait for the next request to start. Return False if the connection ends first."""
        if self._h11.trailing_data[0]:
            self._is_first_request = False
            return not self._server.stop_event.is_set()
        is_first, self._is_first_request = self._is_first_request, False
        timeout_s = self._limits.header_s if is_first else self._limits.idle_s
        has_data = False
        try:
            with self._client.mark_idle(timeout_s) as idle_scope:
                await self._receive_data()
                has_data = True
        except ClientDisconnected:
            return False
        if is_first and not has_data and mono_s() >= idle_scope.deadline:
            message = "the client connected but sent no request"
            self._client.report_rejection(RejectionReason.HEADER_TIMEOUT, message)
        return has_data

    async def _receive_data(self) -> None:
        """Read from the stream once and feed the data to h11.

        Raises `ClientDisconnected` at end of file.
        """
        try:
            data = await self._stream.receive_some(READ_BYTES)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise ClientDisconnected("the connection was lost") from error
        if not data:
            raise ClientDisconnected("the client disconnected in the middle of a request")
        self._h11.receive_data(bytes(data))

    async def _next_event(self) -> h11.Event:
        # Yield to other tasks at each event, so that many tiny chunks do not stall the event loop.
        await trio.lowlevel.checkpoint()
        while not isinstance(event := self._h11.next_event(), h11.Event):
            await self._receive_data()
        return event

    # ----------------------------------------------------------------------------- the request

    async def _read_request(self) -> ServerRequest:
        with trio.move_on_after(self._limits.header_s) as timeout_scope:
            head = await self._next_event()
        if timeout_scope.cancelled_caught:
            message = "Timed out reading the request headers."
            raise RequestRejected(RejectionReason.HEADER_TIMEOUT, 408, message)
        if not isinstance(head, h11.Request):
            raise ClientDisconnected("the client disconnected before sending a request")
        headers = self._check_head(head)
        try:
            path, query = split_target(head.target)
        except ValueError as error:
            raise RequestRejected(RejectionReason.MALFORMED, 400, str(error)) from error
        if self._h11.they_are_waiting_for_100_continue:
            await self._send(h11.InformationalResponse(status_code=100, headers=[]))
        body = await self._read_body()
        return ServerRequest(
            method=head.method.decode("ascii"),
            path=path,
            query=query,
            headers=headers,
            body=body,
            peer=self._client.peer,
            stop_event=self._server.stop_event,
            has_left=self._presence.is_disconnected,
        )

    def _check_head(self, head: h11.Request) -> Mapping[str, str]:
        """Validate the request line and headers before the body is read, and return the headers.

        Raises `RequestRejected` if the request must not be handled.
        """
        raw_headers = head.headers.raw_items()
        # h11 enforces the size limit only on incomplete headers, so check the size of headers that
        # arrived in a single read.
        size = len(head.target) + sum(len(name) + len(value) + 4 for name, value in raw_headers)
        if size > self._limits.header_bytes_max:
            message = "The request headers are too large."
            raise RequestRejected(RejectionReason.HEADER_SIZE, 431, message)
        if head.http_version not in {b"1.1", b"1.0"}:
            message = "Only HTTP/1.0 and HTTP/1.1 are supported."
            raise RequestRejected(RejectionReason.UNSUPPORTED, 505, message)
        if head.method == b"CONNECT":
            raise RequestRejected(RejectionReason.UNSUPPORTED, 501, "CONNECT is not supported.")
        headers: dict[str, str] = {}
        for name_bytes, value_bytes in head.headers:
            name = name_bytes.decode("latin-1")
            value = value_bytes.decode("latin-1")
            headers[name] = f"{headers[name]}, {value}" if name in headers else value
        forbids_transfer_encoding = "content-length" in headers or head.http_version == b"1.0"
        if "transfer-encoding" in headers and forbids_transfer_encoding:
            # A proxy may have framed this request differently (request smuggling; RFC 9112 6.1).
            message = "The request headers give conflicting body lengths."
            raise RequestRejected(RejectionReason.MALFORMED, 400, message)
        if headers.get("expect", "100-continue").lower() != "100-continue":
            raise RequestRejected(RejectionReason.UNSUPPORTED, 417, "Unsupported Expect header.")
        wait_s = self._server.throttle(self._client.peer) if self._server.throttle else 0.0
        if wait_s > 0:
            retry_headers = (("retry-after", str(ceil(wait_s))),)
            message = "Too many requests; try again later."
            raise RequestRejected(RejectionReason.THROTTLED, 429, message, retry_headers)
        self._check_body_size(int(headers.get("content-length", 0)))
        return frozendict(headers)

    def _check_body_size(self, body_bytes: int) -> None:
        if body_bytes > self._limits.body_bytes_max:
            message = f"The request body exceeds {self._limits.body_bytes_max} bytes."
            raise RequestRejected(RejectionReason.BODY_SIZE, 413, message)

    async def _read_body(self) -> bytes:
        body = bytearray()
        with trio.move_on_after(self._limits.body_s) as timeout_scope:
            while isinstance(event := await self._next_event(), h11.Data):
                self._check_body_size(len(body) + len(event.data))
                body += event.data
                self._body_bytes += len(event.data)
                self._stats.buffered_body_bytes += len(event.data)
                if self._stats.buffered_body_bytes > self._limits.bodies_bytes_max:
                    retry_headers = (("retry-after", "1"),)
                    message = "The server is receiving too much data; try again."
                    raise RequestRejected(RejectionReason.BODIES_SIZE, 503, message, retry_headers)
        if timeout_scope.cancelled_caught:
            message = "Timed out reading the request body."
            raise RequestRejected(RejectionReason.BODY_TIMEOUT, 408, message)
        return bytes(body)

    def _release_body(self) -> None:
        self._stats.buffered_body_bytes -= self._body_bytes
        self._body_bytes = 0

    # ------------------------------------------------------------------------------ the answer

    async def _handle(self, request: ServerRequest) -> Response:
        """Run the handler and return its response, or an error response on failure or timeout."""
        activity = f"handling {request.method} {request.path}"
        try:
            with trio.move_on_after(self._limits.handler_s):
                return await self._server.handler(request)
        except HttpError as error:
            return Response.text(error.status, str(error), error.headers)
        except Exception as error:  # noqa: BLE001  # a handler's fault is not the daemon's end
            self._client.report_error(RejectionReason.HANDLER_FAILED, error, activity)
            return Response.text(500, "Internal server error; see the daemon's log.")
        message = (
            f"Timed out after {self._limits.handler_s:g} s; the request may have taken effect."
        )
        self._client.report_rejection(RejectionReason.HANDLER_TIMEOUT, f"{activity}: {message}")
        return Response.text(503, message)

    async def _respond(self, method: str, response: Response) -> None:
        self._stats.answers[response.status] += 1
        body = response.body
        if isinstance(body, bytes):
            content = b"" if method == "HEAD" else body
            head = self._build_head(response, len(body), is_last=self._server.stop_event.is_set())
            await self._send(head, h11.Data(data=content), h11.EndOfMessage())
            return
        self._release_body()
        try:
            await self._respond_stream(method, response, body)
        except ClientDisconnected:
            raise
        except Exception as error:  # noqa: BLE001  # nor is a stream's; its reader sees it cut
            self._client.report_error(RejectionReason.STREAM_FAILED, error, "streaming a response")

    async def _respond_stream(
        self, method: str, response: Response, body: AsyncIterator[bytes]
    ) -> None:
        try:
            head = self._build_head(response, None, is_last=True)
            if method == "HEAD":
                await self._send(head, h11.EndOfMessage())
                return
            await self._send(head)
            is_complete = await send_stream(
                body,
                self._send_data,
                self._wait_for_disconnect,
                heartbeat=response.heartbeat,
                heartbeat_s=response.heartbeat_s,
            )
            if is_complete:
                await self._send(h11.EndOfMessage())
        finally:
            await close_stream(body, self._limits.linger_s)

    def _build_head(self, response: Response, length: int | None, *, is_last: bool) -> h11.Response:
        """Build the status line and headers.

        ``length`` is None for a streamed body. ``is_last`` closes the connection after this
        response.
        """
        headers = [("content-type", response.content_type), *response.headers]
        if length is None:
            headers.append(("cache-control", "no-store"))
        elif response.status not in {204, 304}:
            headers.append(("content-length", str(length)))
        if is_last:
            headers.append(("connection", "close"))
        return h11.Response(
            status_code=response.status,
            reason=reason_phrase(response.status).encode("ascii"),
            headers=[(name.encode("ascii"), value.encode("latin-1")) for name, value in headers],
        )

    async def _send_data(self, data: bytes) -> None:
        await self._send(h11.Data(data=data))

    async def _wait_for_disconnect(self) -> None:
        """Wait until the client disconnects, discarding anything that it sends."""
        with contextlib.suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            while await self._stream.receive_some(READ_BYTES):
                pass

    async def _send(self, *events: h11.Event) -> None:
        data = b"".join([part for event in events if (part := self._h11.send(event))])
        data = data.removeprefix(self._presence.sent_prefix)
        self._presence.sent_prefix = b""
        with trio.move_on_after(self._limits.send_s) as timeout_scope:
            try:
                await self._stream.send_all(data)
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                message = "the client disconnected before the response was sent"
                raise ClientDisconnected(message) from error
        if timeout_scope.cancelled_caught:
            message = f"the client stopped reading the response for {self._limits.send_s:g} s"
            self._client.report_rejection(RejectionReason.SEND_TIMEOUT, message)
            raise ClientDisconnected

    # -------------------------------------------------------------------------------- the end

    async def _reject_request(self, rejection: RequestRejected) -> None:
        """Report a rejection, and send the error response unless a response has already started."""
        self._client.report_rejection(rejection.reason, str(rejection))
        self._release_body()
        self._has_rejected_request = True
        if self._h11.our_state not in {h11.IDLE, h11.SEND_RESPONSE}:
            return
        text = f"{rejection}\n".encode()
        response = Response(rejection.status, text, TEXT, rejection.headers)
        self._stats.answers[rejection.status] += 1
        head = self._build_head(response, len(text), is_last=True)
        await self._send(head, h11.Data(data=text), h11.EndOfMessage())

    async def _linger(self) -> None:
        """Drain the input briefly after the last response (a lingering close).

        Closing with unread data would reset the connection, and the response could be lost (RFC
        9112 9.6).
        """
        with self._client.mark_idle(self._limits.linger_s):
            try:
                # TLS streams cannot be half-closed; their clients rely on Content-Length.
                if isinstance(self._stream, trio.abc.HalfCloseableStream):
                    await self._stream.send_eof()
                remaining_bytes = self._limits.linger_bytes_max
                while remaining_bytes > 0 and (data := await self._stream.receive_some(READ_BYTES)):
                    remaining_bytes -= len(data)
            except trio.BrokenResourceError, trio.ClosedResourceError:
                pass


def _to_rejection(error: h11.RemoteProtocolError) -> RequestRejected:
    """Convert an h11 parse error into a rejection.

    h11 suggests 431 for oversized headers and 501 for an unknown transfer coding.
    """
    status = error.error_status_hint
    reason_by_code = {431: RejectionReason.HEADER_SIZE, 501: RejectionReason.UNSUPPORTED}
    message = f"The request cannot be read: {error}."
    return RequestRejected(reason_by_code.get(status, RejectionReason.MALFORMED), status, message)
