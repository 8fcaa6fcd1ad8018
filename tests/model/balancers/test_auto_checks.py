"""Auto-detected checks: what is derived from a server's responses, and how it is then checked."""

import pytest

from dnslb.advice.check_failures import describe_detection_failure, detection_failure_advice
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.detected import AutoCheck, StoredAutoCheck
from dnslb.model.balancers.auto_checks.detection import detect_check
from dnslb.model.balancers.auto_checks.endpoints import (
    detection_checks,
    expand_check,
    template_endpoint,
)
from dnslb.model.balancers.auto_checks.expansion import with_auto_checks
from dnslb.model.balancers.auto_checks.responses import (
    NOT_DEFAULT_PAGE_PATTERN,
    OK_RANGES,
    UP_RANGES,
)
from dnslb.model.balancers.auto_checks.results import DetectionResult, detection_result
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.check_failure_reason import LIMITER_ADVICE, Reason
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.sources.receiver.reason_text import decode_reason

NAME = "www.example.org"
EXTERNAL_REDIRECT_ERROR = (
    "status code is `302`: it leads to https://login.example.com, which is not this endpoint"
)
CONNECTION_REFUSED_ERROR = "connection refused"
DEFAULT_PAGE_ERROR = "it shows the first page of a new web server"
BODY_MISMATCH_ERROR = "the answer does not match the expression"
"""The message that agents of 0.2.0 send."""
SELF_SIGNED_ERROR = "certificate: it is self-signed, not issued by our CA"


def detection_results(**responses_by_server: tuple[str, str]) -> list[DetectionResult]:
    """Build the agents' results from ``a=(https, http)``. A bare number is a status code."""
    templates = [
        template_endpoint(NAME, f"192.0.2.{i}") for i, _ in enumerate(responses_by_server, 1)
    ]
    messages = [message for pair in responses_by_server.values() for message in pair]
    messages = [f"status code is `{text}`" if text.isdigit() else text for text in messages]
    failures = [decode_reason(text) if text else None for text in messages]
    return [
        detection_result(*pair) for pair in zip(detection_checks(templates), failures, strict=True)
    ]


def check_urls(template: EndpointSpec, auto_check: AutoCheck) -> list[str]:
    return [endpoint.monitor.url for endpoint in expand_check(template, auto_check)]


def test_detection_requests_use_https_and_http_with_host_header() -> None:
    https_check, http_check = detection_checks([template_endpoint(NAME, "192.0.2.1")])
    assert (https_check.monitor.url, http_check.monitor.url) == (
        "https://192.0.2.1:443/",
        "http://192.0.2.1:80/",
    )
    assert https_check.monitor.host_header == http_check.monitor.host_header == NAME
    assert template_endpoint("*.example.org", "192.0.2.1").monitor.host_header == "www.example.org"


@pytest.mark.parametrize(
    ("responses", "expected_check"),
    [
        ([("200", "200")], AutoCheck("https", 443)),
        (
            [("200", "redirected to https://www.example.org/: status code is `200`")],
            AutoCheck("https", 443),
        ),
        (
            [(CONNECTION_REFUSED_ERROR, "200"), (CONNECTION_REFUSED_ERROR, "200")],
            AutoCheck("http", 80),
        ),
        # https is being rolled out, which must not mark any server down
        ([("200", "200"), (CONNECTION_REFUSED_ERROR, "200")], AutoCheck("http", 80)),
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
        (
            [(EXTERNAL_REDIRECT_ERROR, EXTERNAL_REDIRECT_ERROR)],
            AutoCheck("https", 443, leads_to="https://login.example.com"),
        ),
        # these servers do not know the name, are broken, or lead nowhere
        ([("421", "400")], None),
        ([("502", "503")], None),
        ([("304", "302")], None),
        ([(CONNECTION_REFUSED_ERROR, "timed out after 10 s")], None),
        # browsers may know this certificate
        ([(SELF_SIGNED_ERROR, CONNECTION_REFUSED_ERROR)], AutoCheck("tcp", 443)),
        (
            [(SELF_SIGNED_ERROR, f"redirected to https://{NAME}/: {SELF_SIGNED_ERROR}")],
            AutoCheck("tcp", 443),
        ),
        ([(SELF_SIGNED_ERROR, "200")], AutoCheck("http", 80)),
        ([("", CONNECTION_REFUSED_ERROR)], AutoCheck("https", 443)),
        # the first page of a new web server is no site, but perhaps all that is to be there
        (
            [(CONNECTION_REFUSED_ERROR, DEFAULT_PAGE_ERROR), (CONNECTION_REFUSED_ERROR, "")],
            AutoCheck("http", 80),
        ),
        (
            [
                (CONNECTION_REFUSED_ERROR, DEFAULT_PAGE_ERROR),
                (CONNECTION_REFUSED_ERROR, BODY_MISMATCH_ERROR),
            ],
            AutoCheck("http", 80, 404),
        ),
    ],
)
def test_detected_check_is_the_one_most_servers_pass(
    responses: list[tuple[str, str]], expected_check: AutoCheck | None
) -> None:
    assert (
        detect_check(detection_results(**{f"s{i}": pair for i, pair in enumerate(responses)}))
        == expected_check
    )


def test_missing_page_fails_check_only_if_page_existed_at_detection() -> None:
    template = template_endpoint(NAME, "192.0.2.1")
    page_check, port_check = expand_check(template, AutoCheck("https", 443))
    assert page_check.monitor.expect == OK_RANGES
    assert (port_check.monitor.url, port_check.monitor.interval_s) == ("tcp://192.0.2.1:443", 1.0)
    api_check, _ = expand_check(template, AutoCheck("https", 443, 404))
    assert api_check.monitor.expect == UP_RANGES
    login_check, _ = expand_check(
        template, AutoCheck("http", 80, leads_to="https://login.example.com")
    )
    assert login_check.monitor.expect == (300, 399, *OK_RANGES)
    assert login_check.monitor.http is not None
    assert login_check.monitor.http.body_regex == NOT_DEFAULT_PAGE_PATTERN
    forbidden_check, _ = expand_check(template, AutoCheck("http", 80, 403))
    assert forbidden_check.monitor.expect == UP_RANGES
    assert forbidden_check.monitor.http.body_regex == NOT_DEFAULT_PAGE_PATTERN
    not_found_check, _ = expand_check(template, AutoCheck("http", 80, 404))
    assert not_found_check.monitor.http is None


def test_names_on_one_server_share_the_check_of_its_port() -> None:
    _, first_port_check = expand_check(
        template_endpoint(NAME, "192.0.2.1"), AutoCheck("https", 443)
    )
    _, second_port_check = expand_check(
        template_endpoint("api.example.org", "192.0.2.1"), AutoCheck("https", 443, 404)
    )
    assert first_port_check == second_port_check


def test_configured_settings_override_detected_ones() -> None:
    template = template_endpoint(
        NAME, "192.0.2.1", expect=(200, 204), interval_s=5.0, timeout_s=3.0
    )
    page_check, port_check = expand_check(template, AutoCheck("https", 443, 404))
    assert (page_check.monitor.expect, page_check.monitor.interval_s) == ((200, 204), 5.0)
    assert page_check.monitor.timeout_s == port_check.monitor.timeout_s == 3.0


def test_detected_tcp_check_probes_only_the_port() -> None:
    assert check_urls(template_endpoint(NAME, "2001:db8::1"), AutoCheck("tcp", 443)) == [
        "tcp://[2001:db8::1]:443"
    ]


def test_detection_failure_lists_each_response_and_next_step() -> None:
    failed_results = detection_results(
        a=(CONNECTION_REFUSED_ERROR, CONNECTION_REFUSED_ERROR), b=("421", CONNECTION_REFUSED_ERROR)
    )
    assert describe_detection_failure(NAME, failed_results) == (
        "cannot auto-detect a health check for www.example.org, "
        "because no server returns a usable HTTP response "
        "(192.0.2.1: https connection refused, "
        "http connection refused; 192.0.2.2: https 421 "
        "(the server may not be configured for this host name), "
        "http connection refused)"
    )
    assert "host-header" in detection_failure_advice(failed_results)


@pytest.mark.parametrize(
    ("response", "advice"),
    [
        (CONNECTION_REFUSED_ERROR, "smtp://192.0.2.1"),
        ("timed out after 10 s", "firewall"),
        (SELF_SIGNED_ERROR, "ca = "),
        ("certificate: it is for another host name", "server-name"),
        ("certificate: it has expired", "renew"),
        ("502", "logs"),
        ("the answer is not HTTP", "sufficient"),
    ],
)
def test_each_problem_has_a_next_step(response: str, advice: str) -> None:
    assert advice in detection_failure_advice(
        detection_results(a=(response, CONNECTION_REFUSED_ERROR))
    )


@pytest.mark.parametrize("kind", ["other", "not-checked"])
def test_advice_for_a_possible_limiter_is_given_once(kind) -> None:
    reason = Reason(kind, f"status 429 persists; {LIMITER_ADVICE}")
    results = [DetectionResult("http", host, problem=reason) for host in ("192.0.2.1", "192.0.2.2")]
    assert describe_detection_failure(NAME, results).endswith("status 429 persists)")
    advice = detection_failure_advice(results)
    assert "exempt the agents" in advice
    assert "set expect" in advice


def test_credentials_are_sent_only_over_https() -> None:
    header = ("Authorization", SourcedValue("token", "Bearer 1234"))
    template = template_endpoint(NAME, "192.0.2.1", http=HttpOptions(headers=(header,)))
    (detection_check,) = detection_checks([template])
    assert detection_check.monitor.protocol == "https"
    lb = LoadBalancer(NAME, (detection_check,), visits=checks_before_detection([template]))
    (undetected_lb,) = with_auto_checks(
        (lb,), {NAME: StoredAutoCheck(AutoCheck("http", 80), ("192.0.2.1",))}, {}
    )
    assert undetected_lb.endpoints == (detection_check,)
    assert detect_check(
        [detection_result(detection_check, Reason("status", status=200))]
    ) == AutoCheck("https", 443)
