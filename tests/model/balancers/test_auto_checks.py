"""Auto-detected checks: what is derived from a server's responses, and how it is then checked."""

from __future__ import annotations

import pytest

from dnslb.advice.check_failures import describe_detection_failure, detection_failure_advice
from dnslb.compat.reasons import decode_reason
from dnslb.model.balancers.auto_checks import (
    HAS_SITE,
    LIVING,
    PAGE,
    AutoCheck,
    DetectionResult,
    StoredAutoCheck,
    checks_before_detection,
    detect_check,
    detection_checks,
    detection_result,
    endpoints_of,
    is_weaker,
    template_endpoint,
    with_auto_checks,
    works_for_majority,
)
from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.http_options import HttpOptions, SourcedValue

NAME = "www.example.org"
ELSEWHERE = (
    "status code is `302`: it leads to https://login.example.com, which is not this endpoint"
)
REFUSED = "connection refused"
NO_SITE = "it shows the first page of a new web server"
UNMATCHED = "the answer does not match the expression"
"""The message that agents of 0.2.0 send."""
SELF_SIGNED = "certificate: it is self-signed, not issued by our CA"


def seen(**answers: tuple[str, str]) -> list[DetectionResult]:
    """Build the agents' results from ``a=(https, http)``. A bare number is a status code."""
    servers = [template_endpoint(NAME, f"192.0.2.{i}") for i, _ in enumerate(answers, 1)]
    told = [message for pair in answers.values() for message in pair]
    told = [f"status code is `{one}`" if one.isdigit() else one for one in told]
    failures = [decode_reason(one) if one else None for one in told]
    return [
        detection_result(*pair) for pair in zip(detection_checks(servers), failures, strict=True)
    ]


def checks(server: Endpoint, way: AutoCheck) -> list[str]:
    return [one.monitor.url for one in endpoints_of(server, way)]


def test_detection_requests_use_https_and_http_with_host_header() -> None:
    https, http = detection_checks([template_endpoint(NAME, "192.0.2.1")])
    assert (https.monitor.url, http.monitor.url) == (
        "https://192.0.2.1:443/",
        "http://192.0.2.1:80/",
    )
    assert https.monitor.host_header == http.monitor.host_header == NAME
    assert template_endpoint("*.example.org", "192.0.2.1").monitor.host_header == "www.example.org"


@pytest.mark.parametrize(
    ("answers", "way"),
    [
        ([("200", "200")], AutoCheck("https", 443)),
        (
            [("200", "redirected to https://www.example.org/: status code is `200`")],
            AutoCheck("https", 443),
        ),
        ([(REFUSED, "200"), (REFUSED, "200")], AutoCheck("http", 80)),
        # https is being rolled out, which must not mark any server down
        ([("200", "200"), (REFUSED, "200")], AutoCheck("http", 80)),
        # a site behind a password returns what clients expect
        ([("401", "401")], AutoCheck("https", 443)),
        # an API without a page at /
        ([("404", "404"), ("404", "404")], AutoCheck("https", 443, 404)),
        # the second server does not know the name, and has another site on port 80
        (
            [("200", "200"), ("certificate: it is for another host name", "404")],
            AutoCheck("https", 443),
        ),
        ([("200", "200"), ("404", "404"), ("404", "404")], AutoCheck("https", 443, 404)),
        ([(ELSEWHERE, ELSEWHERE)], AutoCheck("https", 443, leads_to="https://login.example.com")),
        # these servers do not know the name, are broken, or lead nowhere
        ([("421", "400")], None),
        ([("502", "503")], None),
        ([("304", "302")], None),
        ([(REFUSED, "timed out after 10 s")], None),
        # browsers may know this certificate
        ([(SELF_SIGNED, REFUSED)], AutoCheck("tcp", 443)),
        ([(SELF_SIGNED, f"redirected to https://{NAME}/: {SELF_SIGNED}")], AutoCheck("tcp", 443)),
        ([(SELF_SIGNED, "200")], AutoCheck("http", 80)),
        ([("", REFUSED)], AutoCheck("https", 443)),
        # the first page of a new web server is no site, but perhaps all that is to be there
        ([(REFUSED, NO_SITE), (REFUSED, "")], AutoCheck("http", 80)),
        ([(REFUSED, NO_SITE), (REFUSED, UNMATCHED)], AutoCheck("http", 80, 404)),
    ],
)
def test_detected_check_is_the_one_most_servers_pass(
    answers: list[tuple[str, str]], way: AutoCheck | None
) -> None:
    assert detect_check(seen(**{f"s{i}": pair for i, pair in enumerate(answers)})) == way


def test_missing_page_fails_check_only_if_page_existed_at_detection() -> None:
    server = template_endpoint(NAME, "192.0.2.1")
    page, port = endpoints_of(server, AutoCheck("https", 443))
    assert page.monitor.expect == PAGE
    assert (port.monitor.url, port.monitor.interval_s) == ("tcp://192.0.2.1:443", 1.0)
    api, _ = endpoints_of(server, AutoCheck("https", 443, 404))
    assert api.monitor.expect == LIVING
    login, _ = endpoints_of(server, AutoCheck("http", 80, leads_to="https://login.example.com"))
    assert login.monitor.expect == (300, 399, *PAGE)
    assert login.monitor.http is not None
    assert login.monitor.http.expression == HAS_SITE
    private, _ = endpoints_of(server, AutoCheck("http", 80, 403))
    assert private.monitor.expect == LIVING
    assert private.monitor.http.expression == HAS_SITE
    new, _ = endpoints_of(server, AutoCheck("http", 80, 404))
    assert new.monitor.http is None


def test_names_on_one_server_share_the_check_of_its_port() -> None:
    _, first = endpoints_of(template_endpoint(NAME, "192.0.2.1"), AutoCheck("https", 443))
    _, second = endpoints_of(
        template_endpoint("api.example.org", "192.0.2.1"), AutoCheck("https", 443, 404)
    )
    assert first == second


def test_configured_settings_override_detected_ones() -> None:
    server = template_endpoint(NAME, "192.0.2.1", expect=(200, 204), interval_s=5.0, timeout_s=3.0)
    page, port = endpoints_of(server, AutoCheck("https", 443, 404))
    assert (page.monitor.expect, page.monitor.interval_s) == ((200, 204), 5.0)
    assert page.monitor.timeout_s == port.monitor.timeout_s == 3.0


def test_detected_tcp_check_probes_only_the_port() -> None:
    assert checks(template_endpoint(NAME, "2001:db8::1"), AutoCheck("tcp", 443)) == [
        "tcp://[2001:db8::1]:443"
    ]


@pytest.mark.parametrize(
    ("new", "old", "weaker"),
    [
        (AutoCheck("http", 80), AutoCheck("https", 443), True),
        (AutoCheck("https", 443, 404), AutoCheck("https", 443), True),
        (AutoCheck("https", 443, leads_to="https://sorry.example"), AutoCheck("https", 443), True),
        (AutoCheck("tcp", 443), AutoCheck("http", 80), True),
        (AutoCheck("https", 443), AutoCheck("http", 80), False),
        (AutoCheck("http", 80, 404), AutoCheck("tcp", 80), False),
        (AutoCheck("https", 443), AutoCheck("https", 443, 404), False),
    ],
)
def test_check_that_accepts_a_former_failure_is_weaker(
    new: AutoCheck, old: AutoCheck, weaker: bool
) -> None:
    assert is_weaker(new, old) is weaker


def test_check_is_common_if_most_servers_pass_it() -> None:
    https = AutoCheck("https", 443)
    assert works_for_majority(https, seen(a=("200", "200"), b=("200", "200"), c=(REFUSED, "200")))
    assert not works_for_majority(https, seen(a=("200", "200"), b=(REFUSED, "200")))


def test_detection_failure_lists_each_response_and_next_step() -> None:
    refused = seen(a=(REFUSED, REFUSED), b=("421", REFUSED))
    assert describe_detection_failure(NAME, refused) == (
        "cannot auto-detect a health check for www.example.org, "
        "because no server returns a usable HTTP response "
        "(192.0.2.1: https connection refused, "
        "http connection refused; 192.0.2.2: https 421 "
        "(the server may not be configured for this host name), "
        "http connection refused)"
    )
    assert "host-header" in detection_failure_advice(refused)


@pytest.mark.parametrize(
    ("answer", "helps"),
    [
        (REFUSED, "smtp://192.0.2.1"),
        ("timed out after 10 s", "firewall"),
        (SELF_SIGNED, "ca = "),
        ("certificate: it is for another host name", "server-name"),
        ("certificate: it has expired", "renew"),
        ("502", "logs"),
        ("the answer is not HTTP", "sufficient"),
    ],
)
def test_each_problem_has_a_next_step(answer: str, helps: str) -> None:
    assert helps in detection_failure_advice(seen(a=(answer, REFUSED)))


def test_credentials_are_sent_only_over_https() -> None:
    header = ("Authorization", SourcedValue("token", "Bearer 1234"))
    server = template_endpoint(NAME, "192.0.2.1", http=HttpOptions(headers=(header,)))
    (asked,) = detection_checks([server])
    assert asked.monitor.protocol == "https"
    lb = LoadBalancer(NAME, (asked,), visits=checks_before_detection([server]))
    (unknown,) = with_auto_checks(
        (lb,), {NAME: StoredAutoCheck(AutoCheck("http", 80), ("192.0.2.1",))}, {}
    )
    assert unknown.endpoints == (asked,)
    assert detect_check([detection_result(asked, Reason("status", status=200))]) == AutoCheck(
        "https", 443
    )
