"""The http check against valid, invalid, fragmented, oversized and missing responses."""

import socket
import struct

import pytest
import trio
from hypothesis import given, strategies as st

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web.request_target import first_target, server_name
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.receiver.reason_text import decode_reason
from tests.reasons import health_and_message
from tests.sources.prober import endpoints, http_check_paths

OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


async def check_response(*chunks: bytes, **options: object) -> CheckResult:
    async with endpoints.run_endpoint(endpoints.make_responder(*chunks)) as port:
        monitor = Monitor("http", "127.0.0.1", port, **options)  # type: ignore[arg-type]
        return await http_check_paths.check_with_and_without_task(monitor)


@pytest.mark.parametrize("status", [200, 204, 299])
async def test_an_expected_code_is_healthy(status: int) -> None:
    assert health_and_message(await check_response(b"HTTP/1.1 %d Fine\r\n\r\n" % status)) == (
        True,
        "success",
    )


@pytest.mark.parametrize("status", [300, 301, 304, 404, 503, 999])
async def test_unexpected_status_is_reported_in_healthagent_wording(status: int) -> None:
    head = b"HTTP/1.1 %d Bad\r\nContent-Length: 0\r\n\r\n" % status
    assert health_and_message(await check_response(head)) == (False, f"HTTP {status}")


async def test_expected_status_codes_come_from_monitor() -> None:
    assert (await check_response(b"HTTP/1.1 401 No\r\n\r\n", expect=(401, 403))).healthy
    assert not (await check_response(OK_RESPONSE, expect=(401, 403))).healthy


@pytest.mark.parametrize(
    ("options", "request_line", "host"),
    [
        ({}, b"GET /healthz HTTP/1.1", None),
        ({"path": "/ready?deep=1"}, b"GET /ready?deep=1 HTTP/1.1", None),
        ({"host_header": "www.example.org"}, b"GET /healthz HTTP/1.1", b"www.example.org"),
    ],
)
async def test_request_line_and_headers_follow_monitor_settings(
    options: dict[str, str], request_line: bytes, host: bytes | None
) -> None:
    requests: list[bytes] = []
    async with endpoints.run_endpoint(
        endpoints.make_responder(OK_RESPONSE, requests=requests)
    ) as port:
        monitor = Monitor("http", "127.0.0.1", port, **options)  # type: ignore[arg-type]
        assert (await http_check_paths.check_with_and_without_task(monitor)).healthy
        host = host or b"127.0.0.1:%d" % port
    request, *headers = requests[0].rstrip(b"\r\n").split(b"\r\n")
    assert request == request_line
    assert dict(header.split(b": ", 1) for header in headers) | {b"User-Agent": b""} == {
        b"Host": host,
        b"User-Agent": b"",
        b"Accept": b"*/*",
        b"Connection": b"close",
    }


async def test_response_delivered_byte_by_byte_is_parsed() -> None:
    assert (await check_response(*(bytes([byte]) for byte in OK_RESPONSE))).healthy


async def test_the_body_is_not_waited_for() -> None:
    assert (await check_response(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n")).healthy


async def test_interim_responses_are_skipped() -> None:
    for interim_count in (3, 100):
        assert (
            await check_response(b"HTTP/1.1 103 Early Hints\r\n\r\n" * interim_count, OK_RESPONSE)
        ).healthy


@pytest.mark.parametrize(
    "head",
    [
        b"HTTP/1.1 200 OK\r\nServer : app\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: odd\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: many\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nno colon\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n: no name\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n folded\r\nX: folded\r\n\tagain\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nX-\xe9: \xe9\x01\x00\r\n\r\n",
        b"HTTP/1.1 200 OK\r\n" + b"Set-Cookie: 0123456789abcdef\r\n" * 20_000 + b"\r\n",
        b"HTTP/1.1 200 OK\nContent-Length: 0\n\n",
        b"HTTP/1.1 200 Gr\xc3\xb6\xdfe\r\n\r\n",
        b"HTTP/1.1 200\r\n\r\n",
        b"HTTP/1.1 200 \r\n\r\n",
        b"HTTP/1.1  200  OK\r\n\r\n",
        b"HTTP/1.1 200OK\r\n\r\n",
        b"HTTP/1.0 200 OK\r\n\r\n",
        b"HTTP/2 200\r\n\r\n",
        b"http/1.1 200 ok\r\n\r\n",
    ],
)
async def test_status_line_decides_despite_malformed_headers(head: bytes) -> None:
    """curl takes most of these for 200 as well."""
    assert health_and_message(await check_response(head)) == (True, "success")
    assert health_and_message(await check_response(head.replace(b"200", b"503"))) == (
        False,
        "HTTP 503",
    )
    early_hints = b"HTTP/1.1 103 Early Hints\r\nServer : app\r\nno colon\r\n\r\n"
    assert health_and_message(await check_response(early_hints, head)) == (True, "success")


async def test_response_headers_may_end_at_connection_close() -> None:
    serve = endpoints.make_responder(b"HTTP/1.0 200 OK\r\n", should_close=True)
    async with endpoints.run_endpoint(serve) as port:
        assert (
            await http_check_paths.check_with_and_without_task(Monitor("http", "127.0.0.1", port))
        ).healthy


@pytest.mark.parametrize(
    "response",
    [
        b"SSH-2.0-OpenSSH_9.2\r\n\r\n",
        b"\x15\x03\x01\x00\x02\x02\x16\r\n\r\n",
        b"HTTP/1.1 abc Hm\r\n\r\n",
        b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\n\r\n",
        b"HTTP/1.1 2000 OK\r\n\r\n",
        b"HTTP/1.1 20 OK\r\n\r\n",
        b"HTTP/1.1 000 OK\r\n\r\n",
        b"HTTP/1.2 200 OK\r\n\r\n",
        b"HTTP 200 OK\r\n\r\n",
        b"ICY 200 OK\r\n\r\n",
        b"\r\nHTTP/1.1 200 OK\r\n\r\n",
        b"<html>without a line end",
    ],
)
async def test_what_is_not_http_is_a_failed_check(response: bytes) -> None:
    assert health_and_message(await check_response(response)) == (False, "the response is not HTTP")


@pytest.mark.parametrize(
    "response",
    [
        b"HTTP/1.1 103 Early Hints\r\n" + b"X-Filler: 0123456789abcdef\r\n" * 20_000,
        b"HTTP/1.1 103 Early Hints\r\n\r\n" * 20_000,
        b"HTTP/1.1 200 " + b"x" * 400_000,
        b"HTTP/1.1 302 Found\r\n" + b"X-Filler: 0123456789abcdef\r\n" * 20_000,
    ],
)
async def test_oversized_response_head_fails_check(response: bytes) -> None:
    result = await check_response(response)
    assert health_and_message(result) == (False, "the response headers exceed 307200 bytes")


@pytest.mark.parametrize(
    "partial_response",
    [
        b"",
        b"HTTP/1.1 200 OK",
        b"HTTP/1.1 103 Early Hints\r\nLink: x\r\n",
        b"HTTP/1.1 103 Early Hints\r\nLi",
    ],
)
async def test_disconnect_before_complete_status_line_fails_check(partial_response: bytes) -> None:
    assert health_and_message(await check_truncated_response(partial_response)) == (
        False,
        "connection closed without a response",
    )


async def check_truncated_response(partial_response: bytes) -> CheckResult:
    async with endpoints.run_endpoint(
        endpoints.make_responder(partial_response, should_close=True)
    ) as port:
        return await http_check_paths.check_with_and_without_task(
            Monitor("http", "127.0.0.1", port)
        )


@pytest.mark.parametrize("suffix", [b"", b"Content-", b"Content-Length: 9\r\n", b"\r\nbo"])
async def test_complete_status_line_decides_the_result(suffix: bytes) -> None:
    assert health_and_message(await check_truncated_response(b"HTTP/1.1 200 OK\r\n" + suffix)) == (
        True,
        "success",
    )
    failure = CheckResult(False, decode_reason("status code is `503`"))
    assert await check_truncated_response(b"HTTP/1.1 503 No\r\n" + suffix) == failure


async def test_truncated_location_header_is_not_followed() -> None:
    for suffix in (b"", b"Loca", b"Location: /hea"):
        result = await check_truncated_response(b"HTTP/1.1 302 Found\r\n" + suffix)
        assert health_and_message(result) == (False, "HTTP 302")


async def test_connection_reset_fails_check() -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        assert isinstance(stream, trio.SocketStream)
        await stream.receive_some(4096)
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    async with endpoints.run_endpoint(serve) as port:
        result = await http_check_paths.check_with_and_without_task(
            Monitor("http", "127.0.0.1", port)
        )
    assert health_and_message(result) == (False, "connection closed without a response")


async def test_closed_port_fails_with_connection_refused() -> None:
    with endpoints.refusing_port() as port:
        result = await http_check_paths.check_with_and_without_task(
            Monitor("http", "127.0.0.1", port)
        )
    assert health_and_message(result) == (False, "connection refused")


@pytest.mark.slow
@given(
    answer=st.binary(max_size=200)
    | st.lists(
        st.sampled_from(
            [b"HTTP/1.1 ", b"200", b"302", b" OK", b"\r\n", b"Location", b":", b"//", b"\x00", b" "]
        )
    ).map(b"".join)
)
def test_arbitrary_response_yields_up_or_down(answer: bytes) -> None:
    async def run_check() -> None:
        async with endpoints.run_endpoint(
            endpoints.make_responder(answer, should_close=True)
        ) as port:
            outcomes.append(
                (
                    await http_check_paths.check_with_and_without_task(
                        Monitor("http", "127.0.0.1", port)
                    )
                ).healthy
            )

    outcomes: list[bool | None] = []
    trio.run(run_check)
    assert outcomes in ([True], [False])


@pytest.mark.parametrize(
    ("host_header", "name"),
    [
        (None, "2001:db8::1"),
        ("www.example.org", "www.example.org"),
        ("www.example.org:8443", "www.example.org"),
        ("www.example.org.", "www.example.org"),
        ("www.example.org.:443", "www.example.org"),
        ("[2001:db8::2]:443", "2001:db8::2"),
        ("2001:db8::2", "2001:db8::2"),
        ("192.0.2.1", "192.0.2.1"),
    ],
)
def test_tls_server_name_is_derived_from_host_header_or_address(
    host_header: str | None, name: str
) -> None:
    monitor = Monitor("https", "2001:db8::1", 443, host_header=host_header)
    assert server_name(monitor) == name


@pytest.mark.parametrize(
    ("url", "host"),
    [
        ("http://192.0.2.1:80", "192.0.2.1"),
        ("https://[2001:db8::1]:443", "[2001:db8::1]"),
        ("http://192.0.2.1:443", "192.0.2.1:443"),
        ("https://192.0.2.1:80", "192.0.2.1:80"),
    ],
)
def test_the_host_header_has_no_port_that_the_protocol_implies(url: str, host: str) -> None:
    assert first_target(Monitor.from_url(url)).authority == host
