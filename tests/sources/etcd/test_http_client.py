"""HTTP to etcd over real sockets: limits, and that credentials reach only the intended host."""

from collections.abc import AsyncIterator, Awaitable, Callable

import pytest
import trio
from trio.testing import MockClock

from dnslb.errors import SourceError
from dnslb.net.tls import TlsFiles
from dnslb.sources.etcd import client
from dnslb.sources.etcd.client import EtcdHttp, EtcdResponseTooLarge
from tests.patience import WAIT_TIMEOUT_S

AUTH_HEADERS = {"Authorization": "Basic c2VjcmV0"}
type StartServer = Callable[[bytes], Awaitable[CannedServer]]


class CannedServer:
    """A server that sends the same response to every client, and records the requests."""

    def __init__(self, port: int) -> None:
        self.url = f"http://127.0.0.1:{port}"
        self.requests: list[bytes] = []


@pytest.fixture
def start_server(nursery: trio.Nursery) -> StartServer:
    async def start_canned_server(response: bytes) -> CannedServer:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        server = CannedServer(listener.socket.getsockname()[1])

        async def handle_client(stream: trio.SocketStream) -> None:
            async with stream:
                server.requests.append(await stream.receive_some(65536))
                try:
                    await stream.send_all(response)
                    await trio.sleep_forever()
                except trio.BrokenResourceError:
                    return

        nursery.start_soon(trio.serve_listeners, handle_client, [listener])
        return server

    return start_canned_server


@pytest.fixture
async def etcd_http() -> AsyncIterator[EtcdHttp]:
    etcd_http = EtcdHttp(("http://127.0.0.1:1",), TlsFiles())
    await etcd_http.reload_certificates()
    yield etcd_http
    await etcd_http.aclose()


async def test_redirect_is_not_followed_with_credentials(
    etcd_http: EtcdHttp, start_server: StartServer
) -> None:
    other_server = await start_server(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
    redirect = f"HTTP/1.1 302 Found\r\nLocation: {other_server.url}/\r\nContent-Length: 0\r\n\r\n"
    server = await start_server(redirect.encode())
    response = await etcd_http.call(server.url, "GET", "/v2/keys/ams", headers=AUTH_HEADERS)
    assert response.status == 302
    assert b"Basic c2VjcmV0" in server.requests[0]
    assert other_server.requests == []


async def test_environment_proxy_is_not_used(
    etcd_http: EtcdHttp, start_server: StartServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy = await start_server(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
    server = await start_server(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
    for name in ("HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"):
        monkeypatch.setenv(name, proxy.url)
    monkeypatch.delenv("NO_PROXY", raising=False)
    monkeypatch.delenv("no_proxy", raising=False)
    await etcd_http.aclose()
    await etcd_http.reload_certificates()
    await etcd_http.call(server.url, "GET", "/v2/keys/ams", headers=AUTH_HEADERS)
    assert len(server.requests) == 1
    assert proxy.requests == []


async def test_oversized_response_is_aborted(
    etcd_http: EtcdHttp, start_server: StartServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "BODY_BYTES_MAX", 100_000)
    server = await start_server(b"HTTP/1.1 200 OK\r\nX-Etcd-Index: 9\r\n\r\n" + b" " * 1_000_000)
    with pytest.raises(EtcdResponseTooLarge, match="the response exceeds 100000 bytes") as exc_info:
        await etcd_http.call(server.url, "GET", "/v2/keys/ams")
    assert exc_info.value.headers["x-etcd-index"] == "9"
    with pytest.raises(EtcdResponseTooLarge):
        async with etcd_http.open(server.url, "POST", "/v3/watch", content=b"{}") as watch_stream:
            await watch_stream.read_line()


async def test_stream_is_read_by_line_and_partial_line_is_dropped(
    etcd_http: EtcdHttp, start_server: StartServer
) -> None:
    server = await start_server(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\none\n\ntwo\n")
    async with etcd_http.open(server.url, "POST", "/v3/watch", content=b"{}") as watch_stream:
        assert [await watch_stream.read_line() for _ in range(3)] == [b"one", b"", b"two"]
        assert await watch_stream.read_line() is None
    server = await start_server(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\none\nhal")
    async with etcd_http.open(server.url, "POST", "/v3/watch", content=b"{}") as watch_stream:
        assert [await watch_stream.read_line() for _ in range(2)] == [b"one", None]


@pytest.mark.parametrize(
    ("response", "message"),
    [
        (b"", "no response within 5 s"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", "no complete response within 10 s"),
    ],
)
async def test_unresponsive_server_times_out_without_leaking_credentials(
    etcd_http: EtcdHttp,
    start_server: StartServer,
    response: bytes,
    message: str,
    autojump_clock: MockClock,
) -> None:
    autojump_clock.autojump_threshold = 0.2  # sockets take their time
    server = await start_server(response)
    with pytest.raises(SourceError, match=message) as exc_info:
        await etcd_http.call(server.url, "GET", "/v2/keys/ams", headers=AUTH_HEADERS)
    assert trio.current_time() < 11
    assert server.url in str(exc_info.value)
    assert "c2VjcmV0" not in str(exc_info.value)


@pytest.mark.slow
async def test_concurrent_requests_are_limited(etcd_http: EtcdHttp, nursery: trio.Nursery) -> None:
    """With a handshake for each of a hundred agents at once, all were too late on a busy host."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    url = f"http://127.0.0.1:{listener.socket.getsockname()[1]}"
    in_flight_count = peak_in_flight = 0
    requests_left, all_done = 6 * client.PARALLEL_REQUESTS_MAX, trio.Event()

    async def respond(stream: trio.SocketStream) -> None:
        nonlocal in_flight_count, peak_in_flight, requests_left
        async with stream:
            while await stream.receive_some(65536):
                in_flight_count += 1
                peak_in_flight = max(peak_in_flight, in_flight_count)
                await trio.sleep(0.01)
                in_flight_count -= 1
                await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
                requests_left -= 1
                if not requests_left:
                    all_done.set()

    async def read_and_watch_key() -> None:
        await etcd_http.call(url, "GET", "/v2/keys/ams")
        async with etcd_http.open(url, "GET", "/v2/keys/ams?wait=true"):
            await trio.sleep_forever()

    nursery.start_soon(trio.serve_listeners, respond, [listener])
    for _ in range(3 * client.PARALLEL_REQUESTS_MAX):
        nursery.start_soon(read_and_watch_key)
    with trio.fail_after(WAIT_TIMEOUT_S):
        await all_done.wait()
    assert peak_in_flight <= client.PARALLEL_REQUESTS_MAX
