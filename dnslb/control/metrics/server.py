"""Serves ``/metrics``, ``/healthz`` and ``/readyz``, which are read-only and expose no secrets.

``/healthz`` only depends on the event loop, so that a provider outage never makes a supervisor kill
the daemon. ``/readyz`` only fails during startup and shutdown, or after starting with a
configuration error.
"""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace

import trio

from dnslb.control.metrics.exposition import CONTENT_TYPE, Family, Histogram
from dnslb.control.metrics.families import BuildInfo, Counters, agent_metrics, collect_metrics
from dnslb.control.metrics.servers import ServerFiguresCache
from dnslb.model.election.cluster import ClusterView
from dnslb.model.election.lease import Lease
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import Clock
from dnslb.net.http.messages import Handler, Response, Router, ServerRequest
from dnslb.net.http.server_connection import HttpLimits
from dnslb.ports import Observable

HTTP_LIMITS = HttpLimits(
    header_bytes_max=8 * 1024,
    body_bytes_max=0,
    connections_max=64,
    connections_per_peer_max=32,
    handler_s=10.0,
    idle_s=120.0,
    grace_s=1.0,
)
"""The limits for the HTTP server that serves these routes."""

type ReadyCheck = Callable[[], str | None]
"""Returns why the daemon is not ready (such as starting or stopping), or None when it is ready."""


def make_handler(
    status: Observable[ControllerStatus],
    get_lease: Callable[[], Lease | None],
    cluster: Callable[[], ClusterView],
    counters: Counters,
    build_info: BuildInfo,
    clock: Clock,
    not_ready_reason: ReadyCheck,
) -> Handler:
    """Create the HTTP handler for a daemon's metrics port.

    ``get_lease`` returns the current lease with its expiry time. The status omits that time,
    because it changes several times a second.
    """
    server_figures = ServerFiguresCache()

    async def collect_families() -> Iterator[Family | Histogram]:
        servers = await server_figures.get(status.value)
        current_status = replace(status.value.with_own_alerts(), lease=get_lease())
        return collect_metrics(
            current_status, cluster(), counters, build_info, clock.now(), servers
        )

    return _router(collect_families, not_ready_reason)


def make_agent_handler(counters: Counters, started_wall: float) -> Handler:
    """Create the HTTP handler for the metrics port of a standalone agent, which is ready once it
    listens.
    """

    async def collect_families() -> Iterator[Family | Histogram]:
        return agent_metrics(counters, started_wall)

    return _router(collect_families, lambda: None)


def make_probe_handler(not_ready_reason: ReadyCheck) -> Handler:
    """Create the HTTP handler for a process that cannot start yet, and so has no metrics."""
    return Router(_probe_routes(not_ready_reason))


def _router(
    collect: Callable[[], Awaitable[Iterator[Family | Histogram]]], not_ready: ReadyCheck
) -> Handler:
    async def serve_metrics(request: ServerRequest) -> Response:
        chunks = []
        for family in await collect():
            for chunk in family.pieces():
                chunks.append(chunk)
                await trio.lowlevel.checkpoint()
        return Response(200, "".join(chunks).encode(), CONTENT_TYPE)

    return Router({("GET", "/metrics"): serve_metrics, **_probe_routes(not_ready)})


def _probe_routes(not_ready: ReadyCheck) -> dict[tuple[str, str], Handler]:
    async def serve_healthz(request: ServerRequest) -> Response:
        return Response.text(200, "ok")

    async def serve_readyz(request: ServerRequest) -> Response:
        reason = not_ready()
        return Response.text(200, "ready") if reason is None else Response.text(503, reason)

    return {("GET", "/healthz"): serve_healthz, ("GET", "/readyz"): serve_readyz}
