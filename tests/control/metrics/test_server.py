"""The metrics port reports live while the event loop runs, and ready between start and stop."""

import math
from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.control.metrics.exposition import CONTENT_TYPE
from dnslb.control.metrics.families import BuildInfo, Counters
from dnslb.control.metrics.server import HTTP_LIMITS, make_handler
from dnslb.model.election.lease import Lease
from dnslb.net.http.messages import Handler, HttpError, ServerRequest
from dnslb.net.http.server import HttpServer
from dnslb.net.listeners import bound_port, open_tcp_listeners
from tests.doubles.operations import (
    NOW,
    SINGLETON_CLUSTER,
    FakeOperations,
    ep,
    make_lb_view,
    make_status,
)
from tests.fake_clock import FakeClock

STATUS = make_status(make_lb_view("a.example.org", ep("tcp://192.0.2.1:80")))


class Daemon:
    """The state that the handler reads, which the test changes."""

    def __init__(self) -> None:
        self.not_ready_reason: str | None = "the state is being read"
        self.operations = FakeOperations(STATUS)
        self.lease: Lease | None = None
        build_info = BuildInfo("0.1.0", "singleton", "file", "here", NOW)
        self.handler: Handler = make_handler(
            self.operations.status,
            lambda: self.lease,
            self.operations.view,
            Counters(),
            build_info,
            FakeClock(boot_at=0.0),
            lambda: self.not_ready_reason,
        )

    async def get(self, path: str) -> tuple[int, bytes]:
        response = await self.handler(ServerRequest("GET", path))
        assert isinstance(response.body, bytes)
        return response.status, response.body


async def test_ready_only_between_start_and_stop() -> None:
    daemon = Daemon()
    assert await daemon.get("/readyz") == (503, b"the state is being read\n")
    daemon.not_ready_reason = None
    assert await daemon.get("/readyz") == (200, b"ready\n")
    daemon.operations.members = SINGLETON_CLUSTER.__class__("follower", 1, None, ())
    assert await daemon.get("/readyz") == (200, b"ready\n"), "whatever the role"
    daemon.not_ready_reason = "stopping"
    assert await daemon.get("/readyz") == (503, b"stopping\n")


async def test_healthz_returns_200_even_if_not_ready() -> None:
    assert await Daemon().get("/healthz") == (200, b"ok\n")


async def test_metrics_route_returns_prometheus_text() -> None:
    response = await Daemon().handler(ServerRequest("GET", "/metrics", "name[]=ignored"))
    assert response.content_type == CONTENT_TYPE
    assert isinstance(response.body, bytes)
    assert b'etcdcontroller_lb_healthy_endpoints{lb="a.example.org"} 1\n' in response.body


async def test_lease_metrics_use_live_lease_instead_of_status_snapshot(
    mock_clock: MockClock,
) -> None:
    daemon = Daemon()
    assert STATUS.lease is not None
    assert STATUS.lease.good_until_boot == math.inf
    _, text = await daemon.get("/metrics")
    assert b"dnslb_lease_held 0\n" in text
    assert b"dnslb_lease_remaining_seconds" not in text
    for remaining_s, lease_held in ((7.5, 1), (0, 0)):
        daemon.lease = replace(STATUS.lease, good_until_boot=remaining_s)
        _, text = await daemon.get("/metrics")
        assert f"dnslb_lease_remaining_seconds {remaining_s:g}\n".encode() in text
        assert f"dnslb_lease_held {lease_held}\n".encode() in text


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("GET", "/", 404),
        ("GET", "/v1/status", 404),
        ("POST", "/metrics", 405),
        ("DELETE", "/healthz", 405),
    ],
)
async def test_other_paths_and_methods_are_rejected(method: str, path: str, status: int) -> None:
    with pytest.raises(HttpError) as exc_info:
        await Daemon().handler(ServerRequest(method, path))
    assert exc_info.value.status == status


async def test_metrics_and_healthz_are_served_over_tcp() -> None:
    daemon = Daemon()
    errors: list[Exception] = []
    server = HttpServer(daemon.handler, limits=HTTP_LIMITS, on_error=errors.append)
    listeners = await open_tcp_listeners(0)
    port = bound_port(listeners[0])

    async def send_request(raw_request: bytes) -> bytes:
        stream = await trio.open_tcp_stream("127.0.0.1", port)
        async with stream:
            await stream.send_all(raw_request)
            return b"".join([bytes(chunk) async for chunk in stream])

    async with trio.open_nursery() as nursery:
        await nursery.start(lambda **kwargs: server.serve(listeners, **kwargs))
        headers = b"Host: x\r\nConnection: close\r\n\r\n"
        assert b"# TYPE general_errors_total counter" in await send_request(
            b"GET /metrics HTTP/1.1\r\n" + headers
        )
        assert b" 200 " in await send_request(b"HEAD /healthz HTTP/1.1\r\n" + headers)
        assert b" 413 " in await send_request(
            b"GET /metrics HTTP/1.1\r\nContent-Length: 9\r\n" + headers
        )
        assert b" 200 " in await send_request(b"GET /healthz HTTP/1.1\r\n" + headers)
        server.shutdown()
    assert errors == []
