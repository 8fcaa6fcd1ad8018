"""What ``dnslb init`` reports about the check that it chose for a website."""

import sys

import pytest

from dnslb.cli.init.findings import print_findings
from dnslb.cli.init.probes.application_check import ApplicationCheck, Exchange
from dnslb.cli.init.probes.proxied_paths import ProxyConfig
from dnslb.cli.init.render import render_config
from dnslb.model.checks.http_options import Method
from dnslb.net.http.client import ClientResponse
from tests.cli.init.probes.application_search import (
    describe_application_check,
    make_surveyed_name,
    warnings_of,
)

PHP_HEADERS = {"x-powered-by": "PHP/8.2"}


def make_exchange(method: Method, headers: dict[str, str]) -> Exchange:
    return Exchange(method, "/", ClientResponse(200, headers, b""))


def test_report_notes_that_a_missing_front_page_counts_as_healthy():
    options_exchange = make_exchange("OPTIONS", {})
    for status in (200, 404):
        report = describe_application_check(
            ApplicationCheck(options=options_exchange, front_status=status)
        )
        assert ("The front page returns 404" in report) == (status == 404)


@pytest.mark.parametrize("headers", [PHP_HEADERS, {}])
def test_check_without_a_known_weakness_is_only_described(capsys, headers):
    print_findings(
        [make_surveyed_name(ApplicationCheck(options=make_exchange("OPTIONS", headers)))]
    )
    assert capsys.readouterr().err == (
        "http://www.example.org/: 1 of 1 server healthy. The check sends OPTIONS / (returns 200)\n"
    )


@pytest.mark.parametrize("status", [204, 404, 405])
def test_report_explains_an_error_status_in_response_to_options(status):
    options_exchange = Exchange("OPTIONS", "/", ClientResponse(status, {}, b""))
    report = describe_application_check(ApplicationCheck(options=options_exchange))
    assert (f"(returns {status}; this status counts as healthy)" in report) == (status != 204)


def test_unchecked_upstream_is_named():
    check = ApplicationCheck(
        options=make_exchange("OPTIONS", {}), proxy=ProxyConfig({"/": "a", "/api": "b"})
    )
    assert "forwards /api, which dnslb does not check" in describe_application_check(check)


def test_paragraph_for_several_names_appears_once(capsys):
    surveys = [make_surveyed_name(ApplicationCheck(), f"{label}.example.org") for label in "ab"]
    (warning,) = warnings_of(surveys[0])
    print_findings(surveys)
    comments = " ".join(line.removeprefix("# ") for line in render_config(surveys).splitlines())
    for text in (capsys.readouterr().err, comments):
        assert text.count(warning) == 1
        assert f"warning: a.example.org, b.example.org: {warning}" in text


@pytest.mark.parametrize("no_color", ["", "1"])
def test_warning_is_coloured_on_a_terminal(capsys, monkeypatch, no_color):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("NO_COLOR", no_color)
    print_findings([make_surveyed_name(ApplicationCheck())])
    summary, _, remaining_output = capsys.readouterr().err.partition("\n")
    assert summary.startswith("http://www.example.org/: 1 of 1")
    assert remaining_output.startswith("warning:" if no_color else "\x1b[1;33mwarning:")
