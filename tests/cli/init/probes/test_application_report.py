"""What ``dnslb init`` reports about the check that it chose for a website."""

import sys

import pytest

from dnslb.cli.init.findings import print_findings
from dnslb.cli.init.probes.application_check import ApplicationCheck, Exchange
from dnslb.cli.init.probes.proxied_paths import ProxyConfig
from dnslb.cli.init.render import render_config
from dnslb.net.http.client import ClientResponse
from tests.cli.init.probes.application_search import (
    describe_application_check,
    make_surveyed_name,
    warnings_of,
)

PHP_HEADERS = {"x-powered-by": "PHP/8.2"}


def make_exchange(headers: dict[str, str], status: int = 200) -> Exchange:
    return Exchange("/", ClientResponse(status, headers, b""))


@pytest.mark.parametrize("status", [200, 404])
def test_report_notes_that_a_missing_front_page_counts_as_healthy(status):
    check = ApplicationCheck(make_exchange({}, status), front_status=status)
    assert ("The front page returns 404" in describe_application_check(check)) == (status == 404)


@pytest.mark.parametrize("headers", [PHP_HEADERS, {}])
def test_check_without_a_known_weakness_is_only_described(capsys, headers):
    print_findings([make_surveyed_name(ApplicationCheck(make_exchange(headers)))])
    assert capsys.readouterr().err == (
        "http://www.example.org/: 1 of 1 server healthy. The check sends GET / (returns 200)\n"
    )


def test_front_page_gets_no_path_key_that_would_turn_off_its_changing_query():
    check = ApplicationCheck(make_exchange({"x-cache": "HIT"}))
    assert "path =" not in render_config([make_surveyed_name(check)])


def test_unchecked_upstream_is_named():
    check = ApplicationCheck(make_exchange({}), proxy=ProxyConfig({"/": "a", "/api": "b"}))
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
