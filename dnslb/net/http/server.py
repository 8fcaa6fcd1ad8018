"""An HTTP/1.1 server for trio that limits every size and duration that a client controls.

At the connection limit, it closes the longest-idle connection of the client with the most
connections, so that no client can crowd out the others. After `HttpServer.shutdown`, no connection
outlasts the grace period.
"""

import contextlib
from collections.abc import Callable, Hashable, Sequence

import trio

from dnslb.net.clock import mono_s
from dnslb.net.http.messages import Handler
from dnslb.net.http.server_connection import (
    ClientState,
    HttpLimits,
    HttpServerConnection,
    HttpStats,
    OnRefused,
    RejectionReason,
    ServerState,
    Throttle,
)
from dnslb.net.listeners import PeerIdentity, read_peer_identity, serve_until
from dnslb.net.tls import describe_handshake_error

_CLOSED_ERRORS = (trio.BrokenResourceError, trio.ClosedResourceError)
_BUSY_RESPONSE = (
    b"HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
)


class HttpServer:
    """An HTTP server for one handler, with its own limits and counters. It can be run only once.

    ``on_error`` receives exceptions from handlers and streams, annotated with the request.
    ``on_refused`` receives every rejection, for logging. ``throttle`` can rate-limit a peer with
    status 429.
    """

    def __init__(
        self,
        handler: Handler,
        *,
        limits: HttpLimits = HttpLimits(),
        on_error: Callable[[Exception], None],
        on_refused: OnRefused = lambda reason, peer, message: None,
        throttle: Throttle | None = None,
    ) -> None:
        self._state = ServerState(handler, limits, on_error, on_refused, throttle)
        # Open connections by `PeerIdentity.limit_key`, in order of arrival.
        self._clients_by_limit_key: dict[Hashable, dict[ClientState, None]] = {}

    @property
    def stats(self) -> HttpStats:
        """The server's live counters. Copy them if you need a snapshot."""
        return self._state.stats

    async def serve(
        self,
        listeners: Sequence[trio.abc.Listener[trio.abc.Stream]],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until `shutdown`, then close the listeners and let requests finish within the grace
        period.
        """
        await serve_until(self._state.stop_event, listeners, self.serve_stream, task_status)

    def shutdown(self) -> None:
        """Stop accepting connections, close idle ones, and give running requests the grace period.

        Streaming handlers are notified through their request's ``stop_event``. Repeated calls
        have no effect.
        """
        if self._state.stop_event.is_set():
            return
        self._state.stop_event.set()
        deadline = mono_s() + self._state.limits.grace_s
        for clients in self._clients_by_limit_key.values():
            for client in clients:
                client.close_if_idle()
                client.connection_scope.deadline = deadline

    async def serve_stream(
        self, stream: trio.abc.Stream, *, received: bytes = b"", peer: PeerIdentity | None = None
    ) -> None:
        """Serve one connection and then close it. Callers that accept connections themselves use
        this.

        ``received`` holds bytes already read from the stream. ``peer`` overrides the identity
        read from the stream. Exceptions caused by a client or a handler do not propagate.
        """
        server_state = self._state
        try:
            initial_peer = peer or read_peer_identity(stream)
        except OSError:
            return await trio.aclose_forcefully(stream)  # The client has already disconnected.
        client = ClientState(server_state, initial_peer)
        refusal = self._evict_if_full(client)
        if refusal is not None:
            client.report_rejection(refusal, "connection limit reached, and no connection is idle")
            return await _reject_busy(stream)
        self._add_client(client)
        try:
            with client.connection_scope:
                if await self._handshake(client, stream, peer):
                    await HttpServerConnection(client, stream, received).run()
                    await _close_gracefully(stream, server_state.limits.linger_s)
            if client.connection_scope.cancelled_caught:
                client.report_rejection(RejectionReason.GRACE_ENDED, "closed by server shutdown")
        except* Exception as group:  # noqa: BLE001  # one connection's fault ends one connection
            client.report_error(RejectionReason.STREAM_FAILED, group, "serving a connection")
        finally:
            self._remove_client(client)
            await trio.aclose_forcefully(stream)
        return None

    async def _handshake(
        self, client: ClientState, stream: trio.abc.Stream, peer: PeerIdentity | None
    ) -> bool:
        """Complete the TLS handshake, if any, and read the client's certificate.

        Return whether it worked.
        """
        if not isinstance(stream, trio.SSLStream):
            return True
        is_complete = False
        try:
            with client.mark_idle(self._state.limits.handshake_s) as idle_scope:
                await stream.do_handshake()
                client.peer = peer or read_peer_identity(stream)
                is_complete = True
        except (*_CLOSED_ERRORS, OSError) as error:
            message = describe_handshake_error(error, "client")
            client.report_rejection(RejectionReason.HANDSHAKE_FAILED, message)
            return False
        if not is_complete and mono_s() >= idle_scope.deadline:
            message = "the TLS handshake took too long"
            client.report_rejection(RejectionReason.HANDSHAKE_TIMEOUT, message)
        return is_complete

    # ---------------------------------------------------------------------------- the places

    def _add_client(self, client: ClientState) -> None:
        self._clients_by_limit_key.setdefault(client.limit_key, {})[client] = None
        self._state.stats.open_conns += 1
        self._state.stats.accepted_connections += 1
        if self._state.stop_event.is_set():
            client.connection_scope.deadline = mono_s() + self._state.limits.grace_s

    def _remove_client(self, client: ClientState) -> None:
        del self._clients_by_limit_key[client.limit_key][client]
        if not self._clients_by_limit_key[client.limit_key]:
            del self._clients_by_limit_key[client.limit_key]
        self._state.stats.open_conns -= 1

    def _evict_if_full(self, client: ClientState) -> RejectionReason | None:
        """Evict an idle connection if a limit is reached.

        Return the limit that applies if none is idle.
        """
        limits = self._state.limits
        peer_clients = self._clients_by_limit_key.get(client.limit_key, {})
        if len(peer_clients) >= limits.connections_per_peer_max:
            return None if _evict_idle_client(peer_clients) else RejectionReason.PEER_CONNECTIONS
        if self._state.stats.open_conns >= limits.connections_max:
            by_size = sorted(self._clients_by_limit_key.values(), key=len, reverse=True)
            return None if any(map(_evict_idle_client, by_size)) else RejectionReason.CONNECTIONS
        return None


def _evict_idle_client(clients: dict[ClientState, None]) -> bool:
    """Close the connection that has been idle longest. Return False if none is idle."""
    idle_clients = [client for client in clients if client.idle_since is not None]
    if not idle_clients:
        return False
    idlest_client = min(idle_clients, key=lambda client: client.idle_since or 0.0)
    idlest_client.close_if_idle()
    message = "idle connection closed to make room for a new one"
    idlest_client.report_rejection(RejectionReason.EVICTED, message)
    return True


async def _reject_busy(stream: trio.abc.Stream) -> None:
    """Reject a connection with a 503 response and close it.

    A TLS connection is closed without a response.
    """
    if not isinstance(stream, trio.SSLStream):
        with trio.move_on_after(1), contextlib.suppress(*_CLOSED_ERRORS):
            await stream.send_all(_BUSY_RESPONSE)
    await trio.aclose_forcefully(stream)


async def _close_gracefully(stream: trio.abc.Stream, timeout_s: float) -> None:
    """Close the stream cleanly, so that a TLS client knows that the response was not truncated."""
    with trio.move_on_after(timeout_s), contextlib.suppress(*_CLOSED_ERRORS):
        await stream.aclose()
