"""What http checks send, and what they expect of the body, the certificate and its name."""

from dataclasses import replace

import pytest
import trustme

from dnslb.model.balancers.auto_checks.endpoints import detection_checks, template_endpoint
from dnslb.model.balancers.auto_checks.responses import NO_SITE
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from tests.sources.prober import endpoints, http_check_paths

OK_STATUS_LINE = b"HTTP/1.1 200 OK\r\n"
CHUNKED_HEAD = OK_STATUS_LINE + b"Transfer-Encoding: chunked\r\n\r\n"
TOKEN = SourcedValue("env:TOKEN", "Bearer 1234")


async def test_configured_method_and_headers_are_sent() -> None:
    options = HttpOptions(
        "POST", (("Authorization", TOKEN), ("user-agent", SourcedValue("x", "x")))
    )
    requests: list[bytes] = []
    async with endpoints.run_endpoint(
        endpoints.make_responder(OK_STATUS_LINE + b"\r\n", requests=requests)
    ) as port:
        monitor = Monitor("http", "127.0.0.1", port, host_header="h", hold=False, http=options)
        assert (await http_check_paths.check_with_and_without_task(monitor)).healthy
    assert requests[0].split(b"\r\n") == [
        b"POST /healthz HTTP/1.1",
        b"Host: h",
        b"User-Agent: x",
        b"Accept: */*",
        b"Connection: close",
        b"Content-Length: 0",
        b"Authorization: Bearer 1234",
        b"",
        b"",
    ]


async def test_status_may_match_any_of_several_ranges() -> None:
    for status, is_healthy in ((204, True), (401, True), (300, False), (402, False)):
        serve = endpoints.make_responder(b"HTTP/1.1 %d X\r\n\r\n" % status)
        async with endpoints.run_endpoint(serve) as port:
            monitor = Monitor("http", "127.0.0.1", port, expect=(200, 299, 401, 401))
            assert (
                await http_check_paths.check_with_and_without_task(monitor)
            ).healthy is is_healthy


@pytest.mark.slow
@pytest.mark.parametrize(
    ("chunks", "is_healthy"),
    [
        ((OK_STATUS_LINE + b"Content-Length: 5\r\n\r\n", b"a", b"llok"), False),
        ((OK_STATUS_LINE + b"Content-Length: 6\r\n\r\n", b"al", b"l ok"), True),
        ((CHUNKED_HEAD, b"4\r\nall \r\n", b"2;x=y\r\nok\r\n0\r\n\r\n"), True),
        ((CHUNKED_HEAD, b"4\r\nall \r\n2\r\nno\r\n0\r\n\r\nall ok"), False),
        ((OK_STATUS_LINE + b"\r\n" + b"x" * 70_000 + b"all ok",), False),
        ((OK_STATUS_LINE + b"\r\n" + b"x" * 65_530 + b"all ok",), True),
        ((CHUNKED_HEAD + b"zz\r\nall ok",), False),
        ((CHUNKED_HEAD + b"1\r\nx\r\n" * 65_530 + b"6\r\nall ok\r\n",), True),
        ((CHUNKED_HEAD + b"6\r\nall ok\r\n1;" + b"x" * 1_000_000,), True),
        ((b"HTTP/1.1 204 No Content\r\n\r\n",), False),
    ],
)
async def test_expected_text_must_appear_in_first_64_kib(
    chunks: tuple[bytes, ...], is_healthy: bool
) -> None:
    async with endpoints.run_endpoint(endpoints.make_responder(*chunks)) as port:
        monitor = Monitor("http", "127.0.0.1", port, timeout_s=30, http=HttpOptions(body="all ok"))
        result = await http_check_paths.check_with_and_without_task(monitor)
    assert result.healthy is is_healthy
    assert result.message == (
        "success" if is_healthy else "the response body does not contain 'all ok'"
    )


async def test_body_delimited_by_connection_close_is_matched() -> None:
    serve = endpoints.make_responder(OK_STATUS_LINE + b"\r\nall", b" ok", should_close=True)
    async with endpoints.run_endpoint(serve) as port:
        monitor = Monitor("http", "127.0.0.1", port, http=HttpOptions(body="all ok"))
        assert (await http_check_paths.check_with_and_without_task(monitor)).healthy


@pytest.mark.parametrize(
    ("expression", "body", "is_healthy"),
    [
        ("status: (ok|fine)", b"status: fine", True),
        ("^status: ok$", b"status: fine", False),
        ("(a*)*b", b"a" * 50, None),  # would take longer than the universe has lasted
    ],
)
async def test_body_regex_decides_health_and_timeout_yields_unknown(
    expression: str, body: bytes, is_healthy: bool | None
) -> None:
    head = OK_STATUS_LINE + b"Content-Length: %d\r\n\r\n" % len(body)
    async with endpoints.run_endpoint(endpoints.make_responder(head + body)) as port:
        options = HttpOptions(body=f"regex:{expression}")
        monitor = Monitor("http", "127.0.0.1", port, http=options)
        result = await http_check_paths.check_without_task(monitor)
    assert result.healthy is is_healthy
    assert ("takes too long" in result.message) is (is_healthy is None)


@pytest.mark.parametrize("title", ["Welcome to nginx!", "Our shop"])
async def test_web_server_default_page_fails_check(title: str) -> None:
    body = f"<!DOCTYPE html>\n<html><head>\n<title>{title}</title>".encode()
    head = OK_STATUS_LINE + b"Content-Length: %d\r\n\r\n" % len(body)
    async with endpoints.run_endpoint(endpoints.make_responder(head + body)) as port:
        _, page_endpoint = detection_checks([template_endpoint("www.example.org", "127.0.0.1")])
        monitor = replace(page_endpoint.monitor, port=port)
        result = await http_check_paths.check_without_task(monitor)
        assert await http.check(monitor) == result
    assert result.message == ("success" if title == "Our shop" else str(NO_SITE))


@pytest.mark.slow
async def test_private_ca_and_custom_server_name_are_used_for_verification() -> None:
    authority = trustme.CA()
    ssl_context = endpoints.make_server_tls_context(authority.issue_cert("inside.example.org"))
    ca_pem = SourcedValue("ca.pem", authority.cert_pem.bytes().decode())
    async with endpoints.run_endpoint(
        endpoints.make_responder(OK_STATUS_LINE + b"\r\n"), ssl_context
    ) as port:
        for options, reason in (
            (HttpOptions(ca=ca_pem, server_name="inside.example.org"), "success"),
            (HttpOptions(ca=ca_pem), "the certificate is for another host name"),
            (
                HttpOptions(server_name="inside.example.org"),
                (
                    "the certificate was rejected: it comes from an unknown CA, or lacks an "
                    "intermediate certificate"
                ),
            ),
        ):
            monitor = Monitor("https", "127.0.0.1", port, host_header="www", http=options)
            assert (await http.check(monitor, TrustStore())).message == reason


async def test_headers_are_not_sent_after_redirect_to_plain_http() -> None:
    authority = trustme.CA()
    requests: list[bytes] = []
    async with endpoints.run_endpoint(
        endpoints.make_responder(OK_STATUS_LINE + b"\r\n", requests=requests)
    ) as http_port:
        redirect_response = b"HTTP/1.1 302 X\r\nLocation: http://127.0.0.1:%d/\r\n\r\n" % http_port
        ssl_context = endpoints.make_server_tls_context(authority.issue_cert("127.0.0.1"))
        async with endpoints.run_endpoint(
            endpoints.make_responder(redirect_response, requests=requests), ssl_context
        ) as port:
            ca_pem = SourcedValue("ca.pem", authority.cert_pem.bytes().decode())
            options = HttpOptions(headers=(("Authorization", TOKEN),), ca=ca_pem)
            assert (await http.check(Monitor("https", "127.0.0.1", port, http=options))).healthy
    assert [b"Bearer" in request for request in requests] == [True, False]


def test_id_fingerprint_and_repr_exclude_secret_values() -> None:
    original_monitor, rotated_monitor = (
        Monitor(
            "http",
            "192.0.2.1",
            80,
            http=HttpOptions(headers=(("A", SourcedValue("env:T", secret)),)),
        )
        for secret in ("1234", "5678")
    )
    assert original_monitor != rotated_monitor  # so that a new secret is used
    assert original_monitor.id == rotated_monitor.id
    assert original_monitor.fingerprint() == rotated_monitor.fingerprint()
    assert repr(original_monitor) == repr(rotated_monitor)
    assert "env:T" in repr(original_monitor)
