"""The HTTP client and its users: closing abandoned connections, and the state after a failure."""

import base64
import gc
import socket
import ssl
import weakref
from collections.abc import Awaitable, Callable

import pytest
import trio

from dnslb.agent.upstream import UpstreamClient
from dnslb.daemon.notify.delivery import WebhookClient
from dnslb.errors import ProviderTemporary, SourceError
from dnslb.net.http.client import (
    ClientResponse,
    HttpClient,
    HttpFailure,
    ResponseTimeout,
    ResponseTooLarge,
)
from dnslb.net.listeners import bound_port, open_tcp_listeners
from dnslb.net.tls import TlsFiles
from dnslb.providers.autodns.http import AutoDnsHttp, AutoDnsRequest
from dnslb.providers.autodns.rate_limit import AutoDnsRateLimiter, RequestPriority
from dnslb.sources.etcd.client import EtcdHttp
from tests.patience import WAIT_TIMEOUT_S


async def call_etcd(url: str) -> None:
    etcd_client = EtcdHttp([url], TlsFiles())
    await etcd_client.reload_certificates()
    await etcd_client.call(url, "GET", "/")


async def call_autodns(url: str) -> None:
    autodns_client = AutoDnsHttp(url, "user", str, 4, limiter=AutoDnsRateLimiter(1000.0))
    await autodns_client.connection().request(
        AutoDnsRequest("GET", "/", "a test"), RequestPriority.CHANGE
    )


async def call_upstream(url: str) -> None:
    await UpstreamClient(url, "fra-1", ssl.create_default_context).fetch_monitors()


async def call_webhook(url: str) -> None:
    await WebhookClient(url).send("POST", 0.0)


@pytest.mark.slow
@pytest.mark.parametrize("call_service", [call_etcd, call_autodns, call_upstream, call_webhook])
async def test_a_connection_is_closed_when_its_tls_handshake_is_cancelled(
    nursery: trio.Nursery, call_service: Callable[[str], Awaitable[None]]
) -> None:
    (listener,) = await open_tcp_listeners(0)
    client_scope = trio.CancelScope()

    async def run_client() -> None:
        with client_scope:
            await call_service(f"https://127.0.0.1:{bound_port(listener)}")

    nursery.start_soon(run_client)
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with listener, await listener.accept() as server_stream:
            assert await server_stream.receive_some()  # where the handshake begins
            client_scope.cancel()
            assert await server_stream.receive_some() == b""


@pytest.mark.slow
@pytest.mark.parametrize("call_service", [call_autodns, call_webhook])
@pytest.mark.parametrize("response", [b"", b"HTTP/1.1 200 OK\r\n\r\n"])
async def test_stalled_proxy_connection_is_closed_on_cancellation(
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
    call_service: Callable[[str], Awaitable[None]],
    response: bytes,
) -> None:
    (listener,) = await open_tcp_listeners(0)
    monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{bound_port(listener)}")
    client_scope = trio.CancelScope()

    async def run_client() -> None:
        with client_scope:
            await call_service("https://hooks.example.org")

    nursery.start_soon(run_client)
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with listener, await listener.accept() as proxy_stream:
            assert (await proxy_stream.receive_some()).startswith(b"CONNECT hooks.example.org:443 ")
            if response:
                await proxy_stream.send_all(response)
                assert await proxy_stream.receive_some()  # where the handshake begins
            client_scope.cancel()
            assert await proxy_stream.receive_some() == b""


async def test_invalid_proxy_url_is_a_temporary_autodns_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "socks4://a")
    with pytest.raises(ProviderTemporary, match="HTTPS_PROXY: expected a URL"):
        await call_autodns("https://api.example.org")


@pytest.mark.slow
@pytest.mark.parametrize("call_service", [call_etcd, call_autodns, call_upstream])
async def test_unencodable_host_name_raises_source_or_provider_error(
    call_service: Callable[[str], Awaitable[None]],
) -> None:
    with pytest.raises((SourceError, ProviderTemporary), match="label"):
        await call_service(f"https://{'a' * 64}.example.org")


OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi"


class ScriptedServer:
    """Responds to each request with the next of ``responses``, and closes when none is left."""

    def __init__(self, *responses: bytes) -> None:
        self.answers = list(responses)
        self.requests: list[bytes] = []
        self.connection_count = 0

    async def start(self, nursery: trio.Nursery) -> str:
        (listener,) = await open_tcp_listeners(0)
        nursery.start_soon(trio.serve_listeners, self._serve, [listener])
        return f"http://127.0.0.1:{bound_port(listener)}/"

    async def _serve(self, stream: trio.SocketStream) -> None:
        self.connection_count += 1
        async with stream:
            while request := await stream.receive_some(10_000):
                self.requests.append(request)
                if not self.answers:
                    return
                if not (response := self.answers.pop(0)):
                    return
                await stream.send_all(response)


async def send_request(
    client: HttpClient,
    url: str,
    *,
    method: str = "GET",
    s_max: float = WAIT_TIMEOUT_S,
    bytes_max: int = 100,
    may_connect: bool = True,
    may_repeat: bool = False,
) -> ClientResponse:
    request = client.build_request(method, url)
    return await client.send(
        request, s_max=s_max, bytes_max=bytes_max, may_connect=may_connect, may_repeat=may_repeat
    )


async def test_client_reuses_connection_without_redirects_or_compression(
    nursery: trio.Nursery,
) -> None:
    redirect = b"HTTP/1.1 302 Found\r\nLocation: /b\r\nContent-Length: 0\r\n\r\n"
    server = ScriptedServer(OK_RESPONSE, redirect)
    url, client = await server.start(nursery), HttpClient()
    assert await send_request(client, url) == ClientResponse(200, {"content-length": "2"}, b"hi")
    assert (await send_request(client, url, may_connect=False)).status == 302
    assert server.connection_count == 1
    assert all(b"accept-encoding: identity" in request.lower() for request in server.requests)
    await client.aclose()
    assert len(server.requests) == 2


async def test_response_is_freed_without_garbage_collection(nursery: trio.Nursery) -> None:
    """The daemon runs the garbage collector rarely, and responses can have megabytes."""
    url, client = await ScriptedServer(OK_RESPONSE).start(nursery), HttpClient()
    gc.disable()
    try:
        request = client.build_request("GET", url)
        async with client.open(request, head_s_max=WAIT_TIMEOUT_S, bytes_max=100) as exchange:
            await exchange.read_all()
        exchange_ref = weakref.ref(exchange)
        del exchange
        assert exchange_ref() is None
    finally:
        gc.enable()
    await client.aclose()


async def test_closed_connection_is_reopened_only_if_allowed(
    nursery: trio.Nursery,
) -> None:
    url, client = await ScriptedServer(OK_RESPONSE, OK_RESPONSE).start(nursery), HttpClient()
    await send_request(client, url)
    await client.aclose()
    with pytest.raises(HttpFailure, match="closed the connection before") as exc_info:
        await send_request(client, url, may_connect=False)
    assert not exc_info.value.was_sent
    await send_request(client, url)
    await client.aclose()


@pytest.mark.parametrize("may_repeat", [False, True])
async def test_request_on_closing_connection_is_retried_only_if_allowed(
    nursery: trio.Nursery, may_repeat: bool
) -> None:
    server, client = ScriptedServer(OK_RESPONSE, b"", OK_RESPONSE), HttpClient()
    url = await server.start(nursery)
    await send_request(client, url)
    if may_repeat:
        assert (await send_request(client, url, may_repeat=True)).body == b"hi"
    else:
        with pytest.raises(HttpFailure, match="closed the connection") as exc_info:
            await send_request(client, url)
        assert exc_info.value.was_sent
    assert len(server.requests) == 2 + may_repeat
    await client.aclose()


async def test_failure_reports_whether_request_was_sent_and_partial_response(
    nursery: trio.Nursery,
) -> None:
    response_head = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n"
    url = await ScriptedServer(
        response_head + b"half", response_head + b"half", b"SSH-2.0-x\r\n\r\n"
    ).start(nursery)
    client = HttpClient()
    partial_response = ClientResponse(200, {"content-length": "9"}, b"half")
    with pytest.raises(
        ResponseTimeout, match=r"no complete response within 0\.2 s"
    ) as timeout_error:
        await send_request(client, url, s_max=0.2)
    assert (timeout_error.value.was_sent, timeout_error.value.response) == (True, partial_response)
    with pytest.raises(ResponseTooLarge, match="the response exceeds 3 bytes") as size_error:
        await send_request(client, url, bytes_max=3)
    assert (size_error.value.was_sent, size_error.value.response) == (True, partial_response)
    with pytest.raises(HttpFailure, match="illegal status line") as syntax_error:
        await send_request(client, url)
    assert (syntax_error.value.was_sent, syntax_error.value.response) == (True, None)
    await client.aclose()


async def test_proxy_refusal_marks_request_as_not_sent(nursery: trio.Nursery) -> None:
    refusal = b"HTTP/1.1 407 Who are you\r\nContent-Length: 0\r\n\r\n"
    client = HttpClient(proxy=await ScriptedServer(refusal).start(nursery))
    with pytest.raises(HttpFailure, match="the proxy returned 407 Who are you") as exc_info:
        await send_request(client, "https://api.example.org")
    assert (exc_info.value.was_sent, exc_info.value.is_proxy_error) == (False, True)
    await client.aclose()


@pytest.mark.parametrize("echo", [b"hunter2-pw", base64.b64encode(b"me:hunter2-pw")])
async def test_password_that_the_proxy_echoes_is_masked(nursery: trio.Nursery, echo: bytes) -> None:
    refusal = b"HTTP/1.1 407 Rejected %s\r\nContent-Length: 0\r\n\r\n" % echo
    proxy_url = await ScriptedServer(refusal).start(nursery)
    client = HttpClient(proxy=proxy_url.replace("://", "://me:hunter2-pw@"))
    with pytest.raises(HttpFailure, match="the proxy returned 407 Rejected") as exc_info:
        await send_request(client, "https://api.example.org")
    assert echo.decode() not in str(exc_info.value)
    await client.aclose()


async def test_connect_timeout_is_not_reported_as_disconnect() -> None:
    with socket.socket() as full_listener:
        full_listener.bind(("127.0.0.1", 0))
        full_listener.listen(0)
        address = full_listener.getsockname()
        # Linux accepts one connection more than the backlog, and then drops new ones.
        with socket.create_connection(address):
            client = HttpClient(connect_s_max=0.2)
            with pytest.raises(HttpFailure, match=r"no connection within 0\.2 s") as exc_info:
                await send_request(client, f"https://127.0.0.1:{address[1]}")
            await client.aclose()
    assert not exc_info.value.was_sent
