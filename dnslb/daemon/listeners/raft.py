"""The listener on the Raft port."""

import logging
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import trio

from dnslb.config.config import RaftConfig
from dnslb.control.access_policy import AccessPolicy
from dnslb.control.handlers import ControlHandlers
from dnslb.control.metrics.families import Counters
from dnslb.control.server import make_remote_server
from dnslb.daemon.listeners.local import CLOSE_TIMEOUT_S, log_request_error
from dnslb.daemon.listeners.raft_tls import RaftTls
from dnslb.net.clock import mono_s
from dnslb.net.http.server import HttpServer
from dnslb.net.http.server_connection import RejectionReason
from dnslb.net.listeners import PeerIdentity, bound_port, open_tcp_listeners
from dnslb.net.shared_port import SharedPort

log = logging.getLogger("dnslb.daemon.listeners")

type PeerConnectionHandler = Callable[[trio.abc.Stream, bytes], Awaitable[None]]
"""Serves a connection opened by another member, given the bytes that were already read from it."""

LISTENER_NAME = "raft"
WARNING_INTERVAL_S = 3600.0
WARNINGS_KEPT_MAX = 256
_RAFTADMIN_HINT = "; instead of the Go raftadmin, use the raftadmin that is installed with dnslb"


class RaftListener:
    """The Raft port, which carries member traffic and the control API for remote operators.

    With TLS configured, both ends of every connection must present a certificate. Without TLS, only
    loopback addresses are served, unless ``--raft-insecure`` is set, which logs a warning. The port
    is opened before anything else starts, and served once the control API is ready.
    """

    def __init__(
        self, config: RaftConfig, instance_id: str, control_socket: Path, counters: Counters
    ) -> None:
        self._config = config
        self.tls = RaftTls(config, instance_id)
        self.access_policy = AccessPolicy(str(control_socket), allows_plaintext=config.insecure)
        self._counters = counters
        counters.add_listener(LISTENER_NAME)
        self._listeners: list[trio.SocketListener] = []
        self._servers: tuple[SharedPort, HttpServer] | None = None
        self._last_warning_mono_by_key: dict[tuple[object, str], float] = {}

    @property
    def port(self) -> int:
        """The port being listened on; 0 until it is open."""
        return bound_port(self._listeners[0]) if self._listeners else 0

    async def open(self) -> None:
        """Read the certificates and open the sockets. Raises `TlsError` or `ListenError`."""
        bind = self._config.bind
        self.tls.load_certificates()
        if self._config.tls is None and self._config.insecure:
            log.warning(
                "--raft-insecure: anyone who can reach %s can impersonate a member and "
                "control DNS; create certificates with dnslb pki",
                bind if bind.host else f"port {bind.port} on any address of this machine",
            )
        self._listeners = await open_tcp_listeners(bind.port, bind.host)

    async def serve(
        self,
        handlers: ControlHandlers,
        accept_peer: PeerConnectionHandler,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve the Raft port until it is shut down and its clients have disconnected.

        An exception from ``accept_peer`` also ends it.
        """

        async def on_peer(stream: trio.abc.Stream, *, received: bytes, peer: PeerIdentity) -> None:
            await accept_peer(stream, received)

        on_error = partial(log_request_error, self._counters)
        http_server = make_remote_server(
            handlers, self.access_policy, on_error=on_error, on_refused=self._on_refused
        )
        shared_port = SharedPort(
            serve_http=http_server.serve_stream,
            serve_other=on_peer,
            get_tls_context=self.tls.server_ctx.context if self.tls.server_ctx else None,
            on_refused=self._on_refused,
        )
        self._servers = shared_port, http_server
        await shared_port.serve(self._listeners, task_status=task_status)

    def stop_serving(self) -> None:
        """Stop accepting connections and close the HTTP ones.

        Member connections are closed by ``accept_peer``.
        """
        for server in self._servers or ():
            server.shutdown()

    async def aclose(self) -> None:
        with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
            for listener in self._listeners:
                await listener.aclose()

    def _on_refused(self, reason: RejectionReason, peer: PeerIdentity, message: str) -> None:
        self._counters.refused_client_counts[(LISTENER_NAME, reason.value)] += 1
        if reason is RejectionReason.HTTP2:
            # The Go raftadmin reconnects forever and prints no error, so this log line is the
            # operator's only hint.
            message += _RAFTADMIN_HINT
        # Limit repeated warnings, since anyone who can connect could otherwise flood the log.
        needs_fix = reason in (RejectionReason.HANDSHAKE_FAILED, RejectionReason.HTTP2)
        should_warn = needs_fix and self._claim_warning_slot((peer.limit_key, message))
        level = logging.WARNING if should_warn else logging.DEBUG
        log.log(level, "a connection to the Raft port from %s failed: %s", peer, message)

    def _claim_warning_slot(self, key: tuple[object, str]) -> bool:
        now = mono_s()
        if now - self._last_warning_mono_by_key.get(key, -WARNING_INTERVAL_S) < WARNING_INTERVAL_S:
            return False
        if len(self._last_warning_mono_by_key) >= WARNINGS_KEPT_MAX:
            del self._last_warning_mono_by_key[next(iter(self._last_warning_mono_by_key))]
        self._last_warning_mono_by_key[key] = now
        return True
