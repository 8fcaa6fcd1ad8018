"""The listeners that every instance has: the metrics port and the control socket."""

import logging
from functools import partial

import trio

from dnslb import __version__
from dnslb.config.config import Config
from dnslb.control.handlers import ControlHandlers
from dnslb.control.metrics.families import Counters
from dnslb.control.metrics.server import HTTP_LIMITS as METRICS_LIMITS
from dnslb.control.serializers import InstanceInfo
from dnslb.control.server import ControlServer
from dnslb.net.clock import Clock
from dnslb.net.http.messages import Handler
from dnslb.net.http.server import HttpServer
from dnslb.net.http.server_connection import OnRefused, RejectionReason
from dnslb.net.listeners import (
    ListenError,
    PeerIdentity,
    UnixListener,
    bound_port,
    open_tcp_listeners,
    open_unix_listener,
)

log = logging.getLogger("dnslb.daemon.listeners")
CLOSE_TIMEOUT_S = 1.0


class LocalListeners:
    """The metrics port and the control socket.

    They are opened first, so that nothing else starts if one is unavailable. If the default metrics
    port is in use, dnslb runs without metrics, so that it still fails over and Prometheus reports
    it as down; an explicitly configured port that is in use is an error.
    """

    def __init__(self, config: Config, counters: Counters, clock: Clock, *, fenced: bool) -> None:
        self._config = config
        self._counters = counters
        self._metrics_listeners: list[trio.SocketListener] = []
        self._socket: UnixListener | None = None
        self._servers: list[HttpServer] = []
        # What the control API reports about this instance. The port is 0 unless it is open.
        self.instance_info = InstanceInfo(
            instance_id=config.instance_id,
            version=__version__,
            election=config.election,
            port=0,
            start_time=clock.now(),
            socket=str(config.control_socket),
            owner_id=config.owner_id,
            provider=config.provider_text or None,
            is_fenced=fenced,
            address=str(config.raft.address) if config.raft is not None else "",
        )

    def set_provider(self, provider: str, *, is_fenced: bool) -> None:
        """Update `instance_info` after a reload."""
        self.instance_info.provider = provider or None
        self.instance_info.is_fenced = is_fenced

    async def open(self) -> None:
        """Open the metrics port and the control socket. Raises `ListenError`."""
        config = self._config
        self._metrics_listeners = await self._open_metrics_port()
        if self._metrics_listeners:
            self.instance_info.port = bound_port(self._metrics_listeners[0])
        self._socket = await open_unix_listener(config.control_socket, group=config.control_group)

    async def _open_metrics_port(self) -> list[trio.SocketListener]:
        config = self._config
        try:
            return await open_tcp_listeners(config.port, config.listen)
        except ListenError as error:
            if config.is_port_explicit or not error.in_use:
                raise
            message = "port %d is in use, so dnslb serves no metrics; set port to a free one"
            log.warning(message, config.port)
            return []

    async def serve(
        self,
        metrics_handler: Handler,
        handlers: ControlHandlers,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve metrics and the control API until both are shut down and their clients have
        disconnected.
        """
        assert self._socket is not None
        on_error = partial(log_request_error, self._counters)
        metrics_server = HttpServer(
            metrics_handler,
            limits=METRICS_LIMITS,
            on_error=on_error,
            on_refused=self._make_refusal_handler("metrics"),
        )
        api_server = ControlServer(
            handlers, on_error=on_error, on_refused=self._make_refusal_handler("control")
        )
        self._servers = [api_server, metrics_server]
        async with trio.open_nursery() as nursery:
            if self._metrics_listeners:
                await nursery.start(metrics_server.serve, self._metrics_listeners)
            await nursery.start(api_server.serve, [self._socket])
            task_status.started()

    def stop_control_server(self) -> None:
        """Stop accepting commands.

        The metrics port stays open, so /readyz can report the shutdown.
        """
        for server in self._servers[:1]:
            server.shutdown()

    def stop_serving(self) -> None:
        for server in self._servers:
            server.shutdown()

    async def aclose(self) -> None:
        """Close the sockets and remove the control socket's file."""
        with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
            for listener in (*self._metrics_listeners, *([self._socket] if self._socket else [])):
                await listener.aclose()

    def _make_refusal_handler(self, listener_name: str) -> OnRefused:
        self._counters.add_listener(listener_name)

        def record_refusal(reason: RejectionReason, peer: PeerIdentity, message: str) -> None:
            self._counters.refused_client_counts[(listener_name, reason.value)] += 1
            log.debug("%s: refused %s: %s", listener_name, peer, message)

        return record_refusal


def log_request_error(counters: Counters, error: Exception) -> None:
    counters.exception_count += 1
    log.error("internal error while handling a request", exc_info=error)
