"""HTTP to etcd over real sockets: limits, and that credentials reach only the intended host."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable

import pytest
import trio
from trio.testing import MockClock

from dnslb.errors import SourceError
from dnslb.net.tls import TlsFiles
from dnslb.sources.etcd import client
from dnslb.sources.etcd.client import EtcdHttp, EtcdResponseTooLarge
from tests.patience import PATIENCE_S

SECRET = {"Authorization": "Basic c2VjcmV0"}
Serve = Callable[[bytes], Awaitable["Told"]]


class Told:
    """A server that sends the same response to every client, and records the requests."""

    def __init__(self, port: int) -> None:
        self.url = f"http://127.0.0.1:{port}"
        self.requests: list[bytes] = []


@pytest.fixture
def serve(nursery: trio.Nursery) -> Serve:
    async def start(answer: bytes) -> Told:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        told = Told(listener.socket.getsockname()[1])

        async def one(stream: trio.SocketStream) -> None:
            async with stream:
                told.requests.append(await stream.receive_some(65536))
                try:
                    await stream.send_all(answer)
                    await trio.sleep_forever()
                except trio.BrokenResourceError:
                    return

        nursery.start_soon(trio.serve_listeners, one, [listener])
        return told

    return start


@pytest.fixture
async def http() -> AsyncIterator[EtcdHttp]:
    made = EtcdHttp(("http://127.0.0.1:1",), TlsFiles())
    await made.refresh()
    yield made
    await made.aclose()


async def test_redirect_is_not_followed_with_credentials(http: EtcdHttp, serve: Serve) -> None:
    elsewhere = await serve(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
    moved = f"HTTP/1.1 302 Found\r\nLocation: {elsewhere.url}/\r\nContent-Length: 0\r\n\r\n"
    first = await serve(moved.encode())
    answer = await http.call(first.url, "GET", "/v2/keys/ams", headers=SECRET)
    assert answer.status == 302
    assert b"Basic c2VjcmV0" in first.requests[0]
    assert elsewhere.requests == []


async def test_environment_proxy_is_not_used(
    http: EtcdHttp, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    proxy = await serve(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
    direct = await serve(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
    for name in ("HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"):
        monkeypatch.setenv(name, proxy.url)
    monkeypatch.delenv("NO_PROXY", raising=False)
    monkeypatch.delenv("no_proxy", raising=False)
    await http.aclose()
    await http.refresh()
    await http.call(direct.url, "GET", "/v2/keys/ams", headers=SECRET)
    assert len(direct.requests) == 1
    assert proxy.requests == []


async def test_oversized_response_is_aborted(
    http: EtcdHttp, serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "ANSWER_BYTES_MAX", 100_000)
    endless = await serve(b"HTTP/1.1 200 OK\r\nX-Etcd-Index: 9\r\n\r\n" + b" " * 1_000_000)
    with pytest.raises(EtcdResponseTooLarge, match="the response exceeds 100000 bytes") as caught:
        await http.call(endless.url, "GET", "/v2/keys/ams")
    assert caught.value.headers["x-etcd-index"] == "9"
    with pytest.raises(EtcdResponseTooLarge):
        async with http.open(endless.url, "POST", "/v3/watch", content=b"{}") as watch:
            await watch.read_line()


async def test_stream_is_read_by_line_and_partial_line_is_dropped(
    http: EtcdHttp, serve: Serve
) -> None:
    server = await serve(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\none\n\ntwo\n")
    async with http.open(server.url, "POST", "/v3/watch", content=b"{}") as watch:
        assert [await watch.read_line() for _ in range(3)] == [b"one", b"", b"two"]
        assert await watch.read_line() is None
    server = await serve(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\none\nhal")
    async with http.open(server.url, "POST", "/v3/watch", content=b"{}") as watch:
        assert [await watch.read_line() for _ in range(2)] == [b"one", None]


@pytest.mark.parametrize(
    ("answer", "told"),
    [
        (b"", "no response within 5 s"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", "no complete response within 10 s"),
    ],
)
async def test_unresponsive_server_times_out_without_leaking_credentials(
    http: EtcdHttp, serve: Serve, answer: bytes, told: str, autojump_clock: MockClock
) -> None:
    autojump_clock.autojump_threshold = 0.2  # sockets take their time
    silent = await serve(answer)
    with pytest.raises(SourceError, match=told) as caught:
        await http.call(silent.url, "GET", "/v2/keys/ams", headers=SECRET)
    assert trio.current_time() < 11
    assert silent.url in str(caught.value)
    assert "c2VjcmV0" not in str(caught.value)


async def test_concurrent_requests_are_limited(http: EtcdHttp, nursery: trio.Nursery) -> None:
    """With a handshake for each of a hundred agents at once, all were too late on a busy host."""
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    url = f"http://127.0.0.1:{listener.socket.getsockname()[1]}"
    waiting = most = 0
    left, done = 6 * client.AT_ONCE_MAX, trio.Event()

    async def answer(stream: trio.SocketStream) -> None:
        nonlocal waiting, most, left
        async with stream:
            while await stream.receive_some(65536):
                waiting += 1
                most = max(most, waiting)
                await trio.sleep(0.01)
                waiting -= 1
                await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}")
                left -= 1
                if not left:
                    done.set()

    async def follow() -> None:
        await http.call(url, "GET", "/v2/keys/ams")
        async with http.open(url, "GET", "/v2/keys/ams?wait=true"):
            await trio.sleep_forever()

    nursery.start_soon(trio.serve_listeners, answer, [listener])
    for _ in range(3 * client.AT_ONCE_MAX):
        nursery.start_soon(follow)
    with trio.fail_after(PATIENCE_S):
        await done.wait()
    assert most <= client.AT_ONCE_MAX
