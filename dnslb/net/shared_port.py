"""Serves two protocols on one port, distinguished by the first byte after any TLS handshake.

HTTP starts with an uppercase letter (RFC 9110 9.1); the other protocol declares its own first
bytes. Until its protocol is known, a connection occupies one of the `ConnectionLimiter`, for a few
seconds at most.
"""

import ssl
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

import trio

from dnslb.net.clock import mono_s
from dnslb.net.http.server_connection import OnRefused, RejectionReason
from dnslb.net.http2_preface import HTTP2_PREFACE, peek_is_preface, read_first_bytes
from dnslb.net.listeners import ConnectionLimiter, PeerIdentity, read_peer_identity, serve_until
from dnslb.net.tls import accept_tls, describe_handshake_error

HTTP_FIRST_BYTES = bytes(range(ord("A"), ord("Z") + 1))
TLS_FIRST_BYTE = b"\x16"  # The first byte of a TLS handshake (RFC 8446 5.1).
_NO_HTTP2_MESSAGE = "the client uses gRPC or HTTP/2, which this port does not support"
_CONNECTION_CLOSED_ERRORS = (trio.BrokenResourceError, trio.ClosedResourceError, OSError)


@dataclass(frozen=True, slots=True)
class PendingConnectionLimits:
    """Limits for connections whose protocol is not yet known."""

    handshake_timeout_s: float = 5.0
    first_byte_timeout_s: float = 5.0
    pending_max: int = 256
    undecided_per_peer_max: int = 64
    handshakes_per_s: float = 200.0
    """Maximum rate of TLS handshakes, which cost about 0.6 ms of CPU each.

    Waiting clients occupy a slot.
    """


class StreamHandler(Protocol):
    """A callable that serves one connection and closes it, such as `HttpServer.serve_stream`.

    ``received`` holds the bytes already read from the stream. An exception from it stops the whole
    port and the task that runs it.
    """

    def __call__(
        self, stream: trio.abc.Stream, *, received: bytes, peer: PeerIdentity
    ) -> Awaitable[None]: ...


class SharedPort:
    """Dispatches each connection to ``serve_http`` or ``serve_other`` by protocol; runs only once.

    ``other_first_bytes`` lists the bytes with which the other protocol can start.
    ``get_tls_context`` returns the current TLS context, which must require client certificates;
    None disables TLS.
    """

    def __init__(
        self,
        *,
        serve_http: StreamHandler,
        serve_other: StreamHandler,
        other_first_bytes: bytes = b"\0",
        get_tls_context: Callable[[], ssl.SSLContext] | None = None,
        limits: PendingConnectionLimits = PendingConnectionLimits(),
        on_refused: OnRefused = lambda kind, peer, sentence: None,
    ) -> None:
        if not other_first_bytes or set(other_first_bytes) & {*HTTP_FIRST_BYTES, *TLS_FIRST_BYTE}:
            raise ValueError(
                "other_first_bytes must not be empty, or contain a byte that starts HTTP or TLS"
            )
        self._serve_http = serve_http
        self._serve_other = serve_other
        self._other_first_bytes = other_first_bytes
        self._get_tls_context = get_tls_context
        self._limits = limits
        self._on_refused = on_refused
        self._shutdown_event = trio.Event()
        self._conn_limiter = ConnectionLimiter(limits.pending_max, limits.undecided_per_peer_max)
        self._handshake_waiters: list[_HandshakeWaiter] = []
        self._next_handshake_mono = 0.0

    @property
    def pending_count(self) -> int:
        """The number of connections whose protocol is not yet known."""
        return len(self._conn_limiter)

    async def serve(
        self,
        listeners: Sequence[trio.abc.Listener[trio.abc.Stream]],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until `shutdown`, then wait for the dispatched connections to end."""
        await serve_until(self._shutdown_event, listeners, self.serve_stream, task_status)

    def shutdown(self) -> None:
        """Stop accepting connections, and close those whose protocol is not yet known."""
        self._shutdown_event.set()
        self._conn_limiter.cancel_all()

    async def serve_stream(
        self, stream: trio.abc.Stream, *, peer: PeerIdentity | None = None
    ) -> None:
        """Detect the protocol of one connection and serve it until it ends.

        ``peer`` overrides the identity read from the stream before TLS.
        """
        try:
            detection = await self._detect_protocol_in_slot(stream, peer)
            if detection is not None:
                serve, client_stream, first_bytes, peer = detection
                await serve(client_stream, received=first_bytes, peer=peer)
        finally:
            await trio.aclose_forcefully(stream)

    async def _detect_protocol_in_slot(
        self, stream: trio.abc.Stream, known_peer: PeerIdentity | None
    ) -> _DetectedProtocol | None:
        try:
            peer = known_peer or read_peer_identity(stream)
        except OSError:
            return None  # the client has already disconnected
        detection = None
        with self._conn_limiter.occupy_slot(peer.limit_key) as scope:
            if not self._shutdown_event.is_set():
                detection = await self._detect_protocol(stream, peer)
        if scope.cancelled_caught and not self._shutdown_event.is_set():
            message = "closed a connection that had sent no data, to make room for a new one"
            self._on_refused(RejectionReason.EVICTED, peer, message)
        return detection

    # --------------------------------------------------------------------------- the first byte

    async def _detect_protocol(
        self, stream: trio.abc.Stream, peer: PeerIdentity
    ) -> _DetectedProtocol | None:
        try:
            if self._get_tls_context is not None:
                tls_stream = await self._handshake(stream, self._get_tls_context(), peer)
                if tls_stream is None:
                    return None
                stream, peer = tls_stream, read_peer_identity(tls_stream)
            with trio.move_on_after(self._limits.first_byte_timeout_s) as timeout_scope:
                first_bytes = await read_first_bytes(stream)
        except _CONNECTION_CLOSED_ERRORS:
            return None
        if timeout_scope.cancelled_caught:
            message = "the client connected but sent no data"
            self._on_refused(RejectionReason.HEADER_TIMEOUT, peer, message)
            return None
        if not first_bytes:
            return None  # The client closed without sending data, as a TCP health check does.
        if first_bytes == HTTP2_PREFACE:
            self._on_refused(RejectionReason.HTTP2, peer, _NO_HTTP2_MESSAGE)
            return None
        first_byte = first_bytes[:1]
        if first_byte in HTTP_FIRST_BYTES:
            return self._serve_http, stream, first_bytes, peer
        if first_byte in self._other_first_bytes:
            return self._serve_other, stream, first_bytes, peer
        proto = "TLS on a plaintext port" if first_byte == TLS_FIRST_BYTE else "an unknown protocol"
        self._on_refused(RejectionReason.UNSUPPORTED, peer, f"the client uses {proto}")
        return None

    async def _handshake(
        self, stream: trio.abc.Stream, context: ssl.SSLContext, peer: PeerIdentity
    ) -> trio.SSLStream[trio.abc.Stream] | None:
        with trio.move_on_after(self._limits.handshake_timeout_s):
            await self._throttle_handshake()
            try:
                if await peek_is_preface(stream):
                    self._on_refused(RejectionReason.HTTP2, peer, _NO_HTTP2_MESSAGE)
                    return None
                return await accept_tls(stream, context)
            except _CONNECTION_CLOSED_ERRORS as error:
                message = describe_handshake_error(error, "client")
                self._on_refused(RejectionReason.HANDSHAKE_FAILED, peer, message)
                return None
        self._on_refused(RejectionReason.HANDSHAKE_TIMEOUT, peer, "the TLS handshake took too long")
        return None

    async def _throttle_handshake(self) -> None:
        """Wait until the rate limit allows another TLS handshake, serving the newest waiter first.

        A flood evicts the oldest connections, so in FIFO order none would survive until its turn.
        """
        waiter = _HandshakeWaiter()
        self._handshake_waiters.append(waiter)
        try:
            while self._handshake_waiters[-1] is not waiter or mono_s() < self._next_handshake_mono:
                if self._handshake_waiters[-1] is not waiter:
                    await waiter.wakeup.park()
                else:
                    await trio.sleep_until(self._next_handshake_mono)
            self._next_handshake_mono = mono_s() + 1 / self._limits.handshakes_per_s
        finally:
            self._handshake_waiters.remove(waiter)
            if self._handshake_waiters:
                self._handshake_waiters[-1].wakeup.unpark_all()


class _HandshakeWaiter:
    """A connection waiting for its TLS handshake. Instances are compared by identity."""

    def __init__(self) -> None:
        self.wakeup = trio.lowlevel.ParkingLot()


type _DetectedProtocol = tuple[StreamHandler, trio.abc.Stream, bytes, PeerIdentity]
