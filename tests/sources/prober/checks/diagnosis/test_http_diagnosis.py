"""The advice for an unexpected HTTP response. Each test also follows the advice."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trustme

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import CheckKind, Monitor
from dnslb.model.votes.health import DOWN, Report
from dnslb.net.tls import TlsFiles
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.checks.diagnosis import http_diagnosis
from dnslb.sources.prober.checks.diagnosis.http_diagnosis import excerpt_of
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.codec import NOT_HTTP_RESULT
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.refusals import RefusalLedger
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints, http_check_paths
from tests.sources.prober.checks.diagnosis.sample_data import SETTINGS

LB_NAMES = ("*.example.org", "www.example.org", "192.0.2.1")
TLS_HANDSHAKE_BYTE = b"\x16"
OK_RESPONSE = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok"


def http_response(status: str, body: str = "") -> bytes:
    content_length = len(body.encode())
    head = f"HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {content_length}\r\n\r\n"
    return f"{head}{body}".encode()


def make_handler(respond: Callable[[str, str], bytes]) -> endpoints.Serve:
    """Run a server that calls ``respond`` with the path and the Host of each request."""

    async def serve(stream: trio.abc.Stream) -> None:
        request = b""
        while b"\r\n\r\n" not in request:
            if not (data := await stream.receive_some(4096)) or data.startswith(TLS_HANDSHAKE_BYTE):
                return
            request += bytes(data)
        lines = request.decode().split("\r\n")
        host = next(line.partition(": ")[2] for line in lines if line.startswith("Host: "))
        await stream.send_all(respond(lines[0].split()[1], host.partition(":")[0]))

    return serve


async def check_and_diagnose(
    monitor: Monitor, trust_store: TrustStore | None = None, **options: bool
) -> str:
    diagnose_options = {"has_passed": False, **options}
    with trio.fail_after(WAIT_TIMEOUT_S):
        reason = (await http.check(monitor, trust_store, LB_NAMES)).reason
        return str(reason) + await http_diagnosis.explain(
            monitor, LB_NAMES, trust_store or TrustStore(), reason, **diagnose_options
        )


@pytest.mark.parametrize("refusal", ["401 Unauthorized", "403 Forbidden", "404 Not Found"])
async def test_diagnoses_of_an_address_provoke_one_refusal(refusal: str) -> None:
    refused_hosts = []

    def respond(path: str, host: str) -> bytes:
        if path != "/":
            return http_response("500 Internal Server Error")
        refused_hosts.append(host)
        return http_response(refusal)

    refusals = RefusalLedger()
    async with endpoints.run_endpoint(make_handler(respond)) as port:
        for name in ("a.example.org", "b.example.org"):
            monitor = Monitor("http", "127.0.0.1", port, host_header=name)
            reason = Reason("status", status=500)
            await http_diagnosis.explain(
                monitor, LB_NAMES, TrustStore(), reason, has_passed=False, refusals=refusals
            )
    assert refused_hosts == ["a.example.org"]


@pytest.mark.parametrize(
    ("accepts_request", "advice"),
    [
        (lambda path, _: path == "/", "http://127.0.0.1:{port}/"),
        (lambda _, host: host == "www.example.org", 'host-header = "www.example.org"'),
        (
            lambda *request: request == ("/", "www.example.org"),
            'http://127.0.0.1:{port}/ and host-header = "www.example.org"',
        ),
    ],
)
async def test_advice_names_setting_that_makes_check_pass(
    accepts_request: Callable[[str, str], bool], advice: str
) -> None:
    handler = make_handler(
        lambda *request: (
            OK_RESPONSE if accepts_request(*request) else http_response("404 Not Found")
        )
    )
    async with endpoints.run_endpoint(handler) as port:
        monitor = Monitor("http", "127.0.0.1", port)
        assert await check_and_diagnose(monitor) == (
            "HTTP 404 for the default path /healthz; "
            f"the check passes with {advice.format(port=port)}"
        )


@pytest.mark.parametrize("protocol", ["https", "http"])
async def test_advice_suggests_https_and_host_header_from_certificate(
    protocol: str, tmp_path: Path
) -> None:
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    context = endpoints.make_server_tls_context(authority.issue_cert("www.example.org"))
    trust_store = TrustStore(TlsFiles(ca=tmp_path / "ca.pem"))
    async with endpoints.run_endpoint(make_handler(lambda *_: OK_RESPONSE), context) as port:
        diagnosis = await check_and_diagnose(Monitor(protocol, "127.0.0.1", port, "/"), trust_store)
    url_hint = "" if protocol == "https" else f"https://127.0.0.1:{port}/ and "
    assert diagnosis.endswith(f'; the check passes with {url_hint}host-header = "www.example.org"')


@pytest.mark.slow
async def test_advice_suggests_plain_http_unless_headers_are_configured() -> None:
    """Plain HTTP is not tried if there are headers, because they would be sent unencrypted."""
    options = HttpOptions(headers=(("Authorization", SourcedValue("env:TOKEN", "1234")),))
    async with endpoints.run_endpoint(make_handler(lambda *_: OK_RESPONSE)) as port:
        monitor = Monitor("https", "127.0.0.1", port)
        assert (await check_and_diagnose(monitor)).endswith(f"with http://127.0.0.1:{port}")
        assert "check passes" not in await check_and_diagnose(replace(monitor, http=options))


async def test_advice_suggests_tcp_check_for_non_http_server() -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        await stream.send_all(b"220 mail.example.org ESMTP\r\n")
        await stream.receive_some(4096)

    async with endpoints.run_endpoint(serve) as port:
        diagnosis = await check_and_diagnose(Monitor("http", "127.0.0.1", port))
    assert diagnosis.startswith(NOT_HTTP_RESULT.message)
    assert diagnosis.endswith(f"; to check only the port, use tcp://127.0.0.1:{port}")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "excerpt"),
    [
        ("400 Request Header Or Cookie Too Large", "400 Request Header Or Cookie Too Large"),
        ("<head><title>x</title></head>\n<h1>Bad  Request</h1><!-- a --> (4)", "Bad Request (4)"),
        ("word " * 40, ("word " * 16)[:79] + "…"),
        ('{"error": "cannot reach postgres://app:hunter2@db"}', ""),
        ('{"password": "hunter2"}', ""),
        ("", ""),
    ],
)
async def test_failure_message_quotes_start_of_response_body(body: str, excerpt: str) -> None:
    async with endpoints.run_endpoint(
        make_handler(lambda *_: http_response("400 Bad Request", body))
    ) as port:
        diagnosis = await check_and_diagnose(Monitor("http", "127.0.0.1", port))
        expected_prefix = "HTTP 400 for the default path /healthz"
        assert diagnosis == expected_prefix + (f', body "{excerpt}"' if excerpt else "")


async def test_failure_message_omits_a_path_that_the_url_shows() -> None:
    async with endpoints.run_endpoint(
        make_handler(lambda *_: http_response("500 Oops", "no database"))
    ) as port:
        diagnosis = await check_and_diagnose(Monitor("http", "127.0.0.1", port, path="/ready"))
    assert diagnosis == 'HTTP 500, body "no database"'


@pytest.mark.slow
async def test_advice_for_401_suggests_credentials_or_expected_status() -> None:
    handler = make_handler(lambda *_: http_response("401 Unauthorized"))
    async with endpoints.run_endpoint(handler) as port:
        monitor = Monitor("http", "127.0.0.1", port)
        diagnosis = await check_and_diagnose(monitor)
        assert diagnosis.endswith("; set user and password, or add 401 to expect")
        assert (await http.check(replace(monitor, expect=(200, 299, 401, 401)))).healthy
        options = HttpOptions(headers=(("Authorization", SourcedValue("env:TOKEN", "1234")),))
        diagnosis = await check_and_diagnose(replace(monitor, http=options))
        assert diagnosis.endswith("; the server rejects the configured user and password")


async def test_previously_healthy_server_gets_only_one_diagnostic_request() -> None:
    requests: list[tuple[str, str]] = []

    def respond(*request: str) -> bytes:
        requests.append((request[0], request[1]))
        return http_response("503 Service Unavailable", "the database is away")

    async with endpoints.run_endpoint(make_handler(respond)) as port:
        diagnosis = await check_and_diagnose(Monitor("http", "127.0.0.1", port), has_passed=True)
    assert diagnosis.endswith('/healthz, body "the database is away"')
    assert len(requests) == 2


async def test_advice_is_included_in_report_and_repeated_unchanged() -> None:
    handler = make_handler(
        lambda path, _: OK_RESPONSE if path == "/" else http_response("404 Not Found")
    )
    messages: list[str] = []
    advice_repeated = trio.Event()

    async def deliver(report: Report) -> None:
        await trio.lowlevel.checkpoint()
        messages.extend(map(str, report.reasons.values()))
        if "check passes" in "".join(messages[-1:]) and prober.counts.failed > 5:
            assert report.votes == bytes([DOWN])
            advice_repeated.set()

    async with endpoints.run_endpoint(handler) as port, trio.open_nursery() as nursery:
        monitors = MonitorList((Monitor("http", "127.0.0.1", port, interval_s=0.1),))
        prober = Prober("fra-1", keep_alive_s=0.1)
        nursery.start_soon(prober.run, deliver, Watchable(monitors))
        with trio.fail_after(WAIT_TIMEOUT_S):
            await advice_repeated.wait()
        nursery.cancel_scope.cancel()
    advice_index = next(i for i, message in enumerate(messages) if "check passes" in message)
    assert len(set(messages[advice_index:])) == 1


@pytest.mark.parametrize(
    ("page", "excerpt"),
    [
        (b"<html><head><title>x</title></head><body><h1>No</h1> database", "No database"),
        (b"<head><title>x</title><BODY>no closing tag", "no closing tag"),
        (b"a<!-- <b> --><script>if (1 > 0) x()</script >b<style>p {}", "a b"),
        (b"free space < 1%", "free space < 1%"),
    ],
)
def test_excerpt_has_only_the_visible_text(page: bytes, excerpt: str) -> None:
    assert excerpt_of(page) == excerpt


@pytest.mark.slow
@pytest.mark.parametrize("unclosed_markup", [b"<!--", b"<script ", b"<style>", b"<head>", b"<"])
def test_excerpt_of_unclosed_markup_takes_linear_time(unclosed_markup: bytes) -> None:
    """With quadratic work, a page of this size would run into the test's timeout."""
    assert excerpt_of(b"down " + unclosed_markup * 1_000_000).startswith("down")


@pytest.mark.parametrize("kind", ["url", "website"])
@pytest.mark.parametrize("expected_text", ["ready", "regex:ready"])
async def test_body_mismatch_shows_the_response_after_a_redirect(
    kind: CheckKind, expected_text: str
) -> None:
    redirect = b"HTTP/1.1 302 Found\r\nLocation: /new\r\n\r\n"
    handler = make_handler(
        lambda path, _: http_response("200 OK", "<b>starting</b>") if path == "/new" else redirect
    )
    async with endpoints.run_endpoint(handler) as port:
        options = HttpOptions(body=expected_text)
        monitor = Monitor("http", "127.0.0.1", port, "/", timeout_s=30, kind=kind, http=options)
        reason = (await http_check_paths.check_without_task(monitor)).reason
        assert http_diagnosis.is_worth_diagnosing(monitor, reason, has_passed=True)
        diagnosis = await http_diagnosis.diagnose(
            monitor, LB_NAMES, TrustStore(), reason, has_passed=True
        )
    assert diagnosis == '; received "starting"'


async def test_http2_server_is_named_as_the_cause() -> None:
    async with endpoints.run_endpoint(endpoints.make_responder(SETTINGS)) as port:
        monitor = Monitor("http", "127.0.0.1", port, timeout_s=30)
        diagnosis = await http_diagnosis.diagnose(
            monitor, LB_NAMES, TrustStore(), NOT_HTTP_RESULT.reason, has_passed=False
        )
    assert "speaks only HTTP/2" in str(diagnosis)
    assert str(diagnosis).endswith("or an exec check")


async def test_advice_for_a_url_of_the_default_website_is_an_empty_host_header() -> None:
    not_found = http_response("404 Not Found")
    handler = make_handler(lambda _, host: not_found if host == "www.example.org" else OK_RESPONSE)
    async with endpoints.run_endpoint(handler) as port:
        monitor = Monitor(
            "http", "127.0.0.1", port, "/", host_header="www.example.org", has_default_host=True
        )
        assert (
            await check_and_diagnose(monitor) == 'HTTP 404; the check passes with host-header = ""'
        )
