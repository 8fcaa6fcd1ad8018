"""What ``dnslb init`` says about the check that it chose for a website."""

from types import SimpleNamespace

from dnslb.cli.init.application_check import ApplicationCheck, Evidence
from dnslb.cli.init.application_report import describe_application_check


def test_report_says_that_a_missing_front_page_counts_as_healthy():
    options = Evidence("OPTIONS", "/api/dnslb-check", SimpleNamespace(status=501, headers={}))
    for status in (200, 404):
        report = describe_application_check(ApplicationCheck(options=options, front_status=status))
        assert ("The front page returns 404" in report) == (status == 404)
