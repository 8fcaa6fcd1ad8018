"""The servers of the control API: at the control socket, and for clients over the network.

The mode of the socket decides who may connect (`dnslb.net.listeners.open_unix`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import trio

from dnslb.api.codec import REQUEST_BYTES_MAX
from dnslb.control.handlers import WATCHERS_MAX, Handlers
from dnslb.control.request_parsing import TIMEOUT_S_MAX, Permission
from dnslb.control.serializers import InstanceInfo, RoundTrip, StatusOf, unanswered, unmeasured
from dnslb.control.watch import Elsewhere
from dnslb.net.clock import Clock
from dnslb.net.http.server import HttpServer
from dnslb.net.http.server_connection import HttpStats, Limits, OnRefused
from dnslb.ports import Cluster, Operations

LIMITS = Limits(
    header_bytes_max=16 * 1024,
    body_bytes_max=REQUEST_BYTES_MAX,
    bodies_bytes_max=4 * 1024 * 1024,
    connections_max=4 * WATCHERS_MAX,
    connections_per_peer_max=3 * WATCHERS_MAX,
    body_s=10.0,
    handler_s=TIMEOUT_S_MAX + 10.0,
    send_s=30.0,
)


class ControlServer:
    """Serves the control socket within one trio run, once. `handlers` also answer over the network:
    see `make_remote_server`.
    """

    def __init__(
        self,
        operations: Operations,
        cluster: Cluster,
        info: InstanceInfo,
        clock: Clock,
        *,
        on_error: Callable[[Exception], None],
        on_refused: OnRefused = lambda kind, peer, sentence: None,
        elsewhere: Elsewhere | None = None,
        round_trip_s: RoundTrip = unmeasured,
        status_of: StatusOf = unanswered,
    ) -> None:
        self.handlers = Handlers(
            operations, cluster, info, clock, elsewhere, round_trip_s, status_of
        )
        self._server = HttpServer(
            self.handlers, limits=LIMITS, on_error=on_error, on_refused=on_refused
        )

    @property
    def stats(self) -> HttpStats:
        """The live counts, for the metrics."""
        return self._server.stats

    async def serve(
        self,
        listeners: Sequence[trio.abc.Listener[trio.abc.Stream]],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serves until `shutdown`, then gives running requests the grace period."""
        await self._server.serve(listeners, task_status=task_status)

    def shutdown(self) -> None:
        """Accepts no more clients. Streams end within a second."""
        self._server.shutdown()


REMOTE_LIMITS = replace(
    LIMITS,
    # If all of them watch, there is still room for consoles on this machine.
    connections_max=WATCHERS_MAX * 3 // 4,
    connections_per_peer_max=WATCHERS_MAX // 2,
    bodies_bytes_max=1024 * 1024,
    idle_s=30.0,
)


def make_remote_server(
    handlers: Handlers,
    permission: Permission,
    *,
    on_error: Callable[[Exception], None],
    on_refused: OnRefused = lambda kind, peer, sentence: None,
) -> HttpServer:
    """The same handlers behind a permission, with limits of their own, so that remote clients
    cannot use up what the control socket needs. A shared port calls its ``serve_stream``; the
    caller calls ``shutdown``.
    """
    return HttpServer(
        partial(handlers, permission=permission),
        limits=REMOTE_LIMITS,
        on_error=on_error,
        on_refused=on_refused,
    )
