"""A website check that tolerates a rejected certificate."""

import pytest
import trustme

from dnslb.model.balancers.auto_checks.detected import AutoCheck, is_applicable
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.certificate_names import covers_name
from dnslb.sources.prober.scheduling.notices import with_notice
from tests.sources.prober import endpoints

NAME = "www.example.org"
TRUSTED_CA, OTHER_CA = trustme.CA(), trustme.CA()
TOKEN = (("Authorization", SourcedValue("env:TOKEN", "Bearer secret")),)


async def check(certificate, unverified, status=200):
    """Return the result of a check with a token, and the requests that the server got."""
    requests = []

    async def serve(stream):
        requests.append(bytes(await stream.receive_some()))
        await stream.send_all(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)

    ca = SourcedValue("ca.pem", TRUSTED_CA.cert_pem.bytes().decode())
    options = {"host_header": NAME, "http": HttpOptions(headers=TOKEN, ca=ca), "kind": "website"}
    async with endpoints.run_endpoint(
        serve, endpoints.make_server_tls_context(certificate)
    ) as port:
        monitor = Monitor("https", "127.0.0.1", port, "/", unverified=unverified, **options)
        return with_notice(monitor, await http.check(monitor)), requests


@pytest.mark.parametrize(
    ("ca", "name", "unverified", "kind"),
    [
        (OTHER_CA, NAME, "own-name", "untrusted"),
        (OTHER_CA, NAME, "any", "untrusted"),
        (OTHER_CA, "other.example.net", "any", "untrusted-name"),
        (TRUSTED_CA, "other.example.net", "any", "untrusted-name"),
    ],
)
async def test_rejected_certificate_gets_one_request_without_credentials(
    ca, name, unverified, kind
):
    result, [request] = await check(ca.issue_cert(name), unverified)
    assert (result.healthy, result.reason.kind, result.reason.status) == (True, kind, 200)
    assert b"secret" not in request


async def test_trusted_certificate_gets_the_credentials_and_is_reported():
    result, [request] = await check(TRUSTED_CA.issue_cert(NAME), "any")
    assert (result.healthy, result.reason.kind) == (True, "response")
    assert b"Bearer secret" in request


@pytest.mark.parametrize(("name", "unverified"), [(NAME, ""), ("other.example.net", "own-name")])
async def test_certificate_that_is_not_tolerated_gets_no_request(name, unverified):
    result, requests = await check(OTHER_CA.issue_cert(name), unverified)
    assert (result.healthy, result.reason.kind, requests) == (False, "certificate", [])


async def test_error_behind_a_rejected_certificate_fails():
    result, _ = await check(OTHER_CA.issue_cert(NAME), "own-name", 502)
    assert (result.healthy, result.message) == (False, "HTTP 502")


@pytest.mark.parametrize(
    ("alt_names", "common_name", "is_covered"),
    [
        (["*.example.org"], "other", True),
        (["WWW.example.org"], "other", True),
        (["*.org", "example.org"], NAME, False),
        ([], NAME, True),
    ],
)
def test_certificate_covers_its_alternative_names_or_else_its_common_name(
    alt_names, common_name, is_covered
):
    certificate = {
        "subject": ((("commonName", common_name),),),
        "subjectAltName": [("DNS", name) for name in alt_names],
    }
    assert covers_name(certificate, NAME) is is_covered


@pytest.mark.parametrize(
    "options",
    [
        {"http": HttpOptions(client_certificate=("crt", "key"))},
        {"http": HttpOptions(headers=TOKEN, body="ok")},
        {"http": HttpOptions(headers=TOKEN), "expect": (200, 200)},
    ],
)
def test_check_that_cannot_pass_without_its_credentials_is_never_unverified(options):
    server = template_endpoint(NAME, "192.0.2.1", **options)
    unverified = AutoCheck("https", 443, unverified="any")
    assert not is_applicable(unverified, server.monitor)
    assert not expand_check(server, unverified)[0].monitor.unverified


@pytest.mark.parametrize(
    ("body", "notice"), [(b"<title>Welcome to nginx!</title>", None), (b"<title>Shop", "HTTP 200")]
)
async def test_accepted_default_page_is_not_reported_as_a_page(body, notice):
    server = template_endpoint(NAME, "127.0.0.1", usual_statuses=(404,))
    monitor = expand_check(server, AutoCheck("http", 80, 404))[0].monitor
    response = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
    async with endpoints.run_endpoint(endpoints.make_responder(response)) as port:
        result = with_notice(monitor, await http.check(monitor.replace_unchecked(port=port)))
    assert result.healthy
    assert (result.message if result.reason.is_notice else None) == notice
