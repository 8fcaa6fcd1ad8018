"""The agent's client against real TLS servers on loopback: its requests and error messages."""

import json
import socket
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.agent.upstream import (
    RESPONSE_BYTES_MAX,
    MonitorListResponse,
    UpstreamClient,
    UpstreamError,
)
from dnslb.net.http.messages import Response, ServerRequest
from dnslb.net.http.server import HttpServer
from dnslb.net.listeners import bound_port, open_tcp_listeners
from dnslb.net.tls import ReloadingContext, TlsListener, client_context, server_context
from dnslb.sources.receiver.media_types import MONITORS_MEDIA_TYPE
from tests.agent.loopback import (
    DISCONNECTED_MESSAGE,
    UpstreamFactory,
    expect_fetch_failure,
    start_tls_server,
)
from tests.doubles.healthd import FakeGoHealthd
from tests.system.ports import free_port


@pytest.fixture
def upstream_factory(tmp_path: Path) -> UpstreamFactory:
    return UpstreamFactory(tmp_path)


@pytest.fixture
async def healthd(upstream_factory: UpstreamFactory, nursery: trio.Nursery) -> FakeGoHealthd:
    server = FakeGoHealthd(upstream_factory.server_files, ["tcp://10.0.0.1:80"])
    await nursery.start(server.serve)
    return server


# ---------------------------------------------------------------------------------- what goes well


async def test_list_and_post_with_a_go_healthd(
    upstream_factory: UpstreamFactory, healthd: FakeGoHealthd
) -> None:
    upstream = upstream_factory.make_upstream(healthd.url)
    assert await upstream.fetch_monitors() == MonitorListResponse(
        b'["tcp://10.0.0.1:80"]', is_rich=False
    )
    body = b'[{"IP":"10.0.0.1","Port":80,"Healthy":true,"Message":"success","DidChange":false}]'
    await upstream.post_statuses(body, rich=False)
    assert healthd.posts_by_agent == {"fra-1": [json.loads(body)]}
    assert healthd.refusals == []
    await upstream_factory.aclose()


async def test_requests_carry_agent_name_and_format(
    upstream_factory: UpstreamFactory, nursery: trio.Nursery
) -> None:
    requests: list[ServerRequest] = []

    async def record_request(request: ServerRequest) -> Response:
        requests.append(request)
        return Response(body=b"[]", content_type=f"{MONITORS_MEDIA_TYPE}; charset=utf-8")

    errors: list[Exception] = []
    server = HttpServer(record_request, on_error=errors.append)
    context = server_context(upstream_factory.server_files)
    (listener,) = await open_tcp_listeners(0)
    nursery.start_soon(server.serve, [TlsListener(listener, lambda: context)])
    upstream = upstream_factory.make_upstream(f"https://127.0.0.1:{bound_port(listener)}/a/b")
    assert await upstream.fetch_monitors() == MonitorListResponse(b"[]", is_rich=True)
    await upstream.post_statuses(b"[]", rich=True)
    await upstream.post_statuses(b"[]", rich=False)
    assert [request.headers["x-agent-name"] for request in requests] == ["fra-1"] * 3
    assert [request.path for request in requests] == ["/a/b"] * 3
    assert requests[0].headers["accept"].startswith(MONITORS_MEDIA_TYPE)
    assert requests[0].headers["accept-encoding"] == "identity"
    content_types = [request.headers["content-type"] for request in requests[1:]]
    assert content_types == [MONITORS_MEDIA_TYPE, "application/json"]
    assert server.stats.accepted_connections == 1
    assert errors == []
    await upstream_factory.aclose()


async def test_pinned_address_does_not_affect_sni_or_host_header(
    upstream_factory: UpstreamFactory, nursery: trio.Nursery
) -> None:
    """Server name, certificate and Host header are the URL's host; the address is in no request."""
    host_headers: list[str] = []
    sni_names: list[str | None] = []

    async def record_host_header(request: ServerRequest) -> Response:
        host_headers.append(request.headers["host"])
        return Response(body=b"[]")

    server = HttpServer(record_host_header, on_error=lambda error: None)
    context = server_context(upstream_factory.authority.issue("lb.example.org", name="service"))
    context.sni_callback = lambda _socket, name, _context: sni_names.append(name)
    (listener,) = await open_tcp_listeners(0, "127.0.0.2")
    nursery.start_soon(server.serve, [TlsListener(listener, lambda: context)])
    port = bound_port(listener)
    agent_context = client_context(upstream_factory.agent_files)

    def make_upstream(url: str) -> UpstreamClient:
        return UpstreamClient(url, "fra-1", lambda: agent_context, address="127.0.0.2")

    matching_upstream = make_upstream(f"https://lb.example.org:{port}/")
    await matching_upstream.fetch_monitors()
    assert (host_headers, sni_names) == ([f"lb.example.org:{port}"], ["lb.example.org"])
    assert matching_upstream.name == f"https://lb.example.org:{port}/ at 127.0.0.2"
    mismatched_upstream = make_upstream(f"https://other.example.org:{port}/")
    with pytest.raises(UpstreamError) as exc_info:
        await mismatched_upstream.fetch_monitors()
    expected_error = "the server's certificate is not valid for other.example.org"
    assert str(exc_info.value) == f"{mismatched_upstream.name}: {expected_error}"
    await matching_upstream.aclose()
    await mismatched_upstream.aclose()


async def test_a_proxy_in_the_environment_is_not_used(
    upstream_factory: UpstreamFactory, healthd: FakeGoHealthd, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:1")
    monkeypatch.setenv("ALL_PROXY", "http://127.0.0.1:1")
    await upstream_factory.make_upstream(healthd.url).fetch_monitors()
    assert healthd.fetch_count == 1
    await upstream_factory.aclose()


@pytest.mark.slow
async def test_renewed_client_certificate_is_used_for_later_requests(
    upstream_factory: UpstreamFactory, nursery: trio.Nursery
) -> None:
    serials: list[object] = []

    async def record_serial(
        stream: trio.SSLStream[trio.SocketStream], connection_index: int
    ) -> None:
        certificate = stream.getpeercert()
        assert isinstance(certificate, dict)
        serials.append(certificate["serialNumber"])
        while await stream.receive_some(10_000):
            await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]")

    url = await start_tls_server(nursery, upstream_factory.server_files, record_serial)
    reloading_context = ReloadingContext(
        upstream_factory.agent_files, client_context, on_problem=lambda error: None
    )
    upstream = UpstreamClient(url, "fra-1", reloading_context.context)
    await upstream.fetch_monitors()
    await upstream.fetch_monitors()
    upstream_factory.authority.issue(common_name="fra-1")
    await upstream.fetch_monitors()
    assert len(serials) == len(set(serials)) == 2
    await upstream.aclose()


# --------------------------------------------------------------------- connections that were idle


@pytest.mark.slow
async def test_connection_closed_while_idle_is_not_a_failure(
    upstream_factory: UpstreamFactory, nursery: trio.Nursery
) -> None:
    """The server gives up the connection at the very moment at which it is used again."""

    async def respond_then_close(
        stream: trio.SSLStream[trio.SocketStream], connection_index: int
    ) -> None:
        await stream.receive_some(10_000)
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]")
        await stream.receive_some(10_000)
        await trio.aclose_forcefully(stream)

    url = await start_tls_server(nursery, upstream_factory.server_files, respond_then_close)
    upstream = upstream_factory.make_upstream(url)
    for _ in range(5):
        assert (await upstream.fetch_monitors()).body == b"[]"
    await upstream_factory.aclose()


async def test_a_fresh_connection_that_is_closed_is_a_failure(
    upstream_factory: UpstreamFactory, nursery: trio.Nursery
) -> None:
    accepted_connections: list[int] = []

    async def close_without_response(
        stream: trio.SSLStream[trio.SocketStream], connection_index: int
    ) -> None:
        accepted_connections.append(connection_index)
        await stream.receive_some(10_000)
        await trio.aclose_forcefully(stream)

    upstream = upstream_factory.make_upstream(
        await start_tls_server(nursery, upstream_factory.server_files, close_without_response)
    )
    assert await expect_fetch_failure(upstream) == (DISCONNECTED_MESSAGE, False)
    assert accepted_connections == [0]
    await upstream_factory.aclose()


# ------------------------------------------------------------------------------- response handling


@pytest.mark.slow
@pytest.mark.parametrize(
    ("response", "message"),
    [
        (
            b"HTTP/1.1 500 Oops\r\nContent-Length: 14\r\n\r\nstore trouble\n",
            'the server returned HTTP 500, "store trouble"',
        ),
        (
            b"HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n",
            "the server returned HTTP 302",
        ),
        (
            b"HTTP/1.1 403 No\r\nContent-Length: 6\r\n\r\nno\x1b[1m",
            "the server rejected agent 'fra-1' (HTTP 403, \"no [1m\")",
        ),
        (
            b"HTTP/1.1 403 No\r\nDnslb-Version: 0.3.0\r\nContent-Length: 2\r\n\r\n{}",
            "this is a member's Raft port, but --upstream must be its healthd-listen address",
        ),
        (
            b"HTTP/1.1 429 Slow\r\nContent-Length: 0\r\n\r\n",
            "the server's rate limit was exceeded (HTTP 429)",
        ),
        (
            b"HTTP/1.1 200 OK\r\n\r\n" + b" " * (RESPONSE_BYTES_MAX + 1),
            f"the response is larger than {RESPONSE_BYTES_MAX} bytes",
        ),
    ],
)
async def test_invalid_list_response_is_reported_with_reason(
    upstream_factory: UpstreamFactory, nursery: trio.Nursery, response: bytes, message: str
) -> None:
    async def handler(stream: trio.SSLStream[trio.SocketStream], connection_index: int) -> None:
        await stream.receive_some(10_000)
        await stream.send_all(response)

    upstream = upstream_factory.make_upstream(
        await start_tls_server(nursery, upstream_factory.server_files, handler)
    )
    assert await expect_fetch_failure(upstream) == (message, True)
    await upstream_factory.aclose()


@pytest.mark.parametrize(
    "response", [b"SSH-2.0-x\r\n\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n"]
)
async def test_non_http_response_counts_as_unreachable(
    upstream_factory: UpstreamFactory, nursery: trio.Nursery, response: bytes
) -> None:
    async def handler(stream: trio.SSLStream[trio.SocketStream], connection_index: int) -> None:
        await stream.receive_some(10_000)
        await stream.send_all(response)

    upstream = upstream_factory.make_upstream(
        await start_tls_server(nursery, upstream_factory.server_files, handler)
    )
    assert (await expect_fetch_failure(upstream))[1] is False
    await upstream_factory.aclose()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("response", "message"),
    [
        (b"", "no response within"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n[", "no complete response within"),
    ],
)
async def test_slow_upstream_times_out_and_timeout_increases(
    mock_clock: MockClock,
    upstream_factory: UpstreamFactory,
    nursery: trio.Nursery,
    response: bytes,
    message: str,
) -> None:
    mock_clock.autojump_threshold = 0.2  # sockets take their time

    async def handler(stream: trio.SSLStream[trio.SocketStream], connection_index: int) -> None:
        await stream.send_all(response)
        await trio.sleep_forever()

    url = await start_tls_server(nursery, upstream_factory.server_files, handler)
    upstream = upstream_factory.make_upstream(url, timeout_s=3.0)
    for timeout_s in (3, 6, 12, 12):
        assert await expect_fetch_failure(upstream) == (f"{message} {timeout_s} s", False)
    await upstream_factory.aclose()


# ------------------------------------------------------------------------------- who is not there


async def test_closed_port_is_reported_as_connection_refused(
    upstream_factory: UpstreamFactory,
) -> None:
    url = f"https://127.0.0.1:{free_port()}/"
    assert await expect_fetch_failure(upstream_factory.make_upstream(url)) == (
        "connection refused",
        False,
    )


async def test_unresolvable_host_name_is_reported(upstream_factory: UpstreamFactory) -> None:
    class FailingResolver(trio.abc.HostnameResolver):
        async def getaddrinfo(self, *_arguments: object) -> list[object]:  # type: ignore[override]
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

        async def getnameinfo(self, *_arguments: object) -> tuple[str, str]:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    trio.socket.set_custom_hostname_resolver(FailingResolver())
    upstream = upstream_factory.make_upstream("https://healthd.example.org/")
    assert await expect_fetch_failure(upstream) == ("the host name cannot be resolved", False)


async def test_plain_http_server_is_reported_as_not_speaking_tls(
    upstream_factory: UpstreamFactory, nursery: trio.Nursery
) -> None:
    async def handler(stream: trio.SocketStream) -> None:
        await stream.receive_some(10_000)
        await stream.send_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    (listener,) = await open_tcp_listeners(0)
    nursery.start_soon(trio.serve_listeners, handler, [listener])
    upstream = upstream_factory.make_upstream(f"https://127.0.0.1:{bound_port(listener)}/")
    assert await expect_fetch_failure(upstream) == ("the peer does not speak TLS", False)
