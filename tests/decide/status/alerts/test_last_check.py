"""An alert quotes the latest failure, or an equal one for which a cached copy was found."""

import pytest

from dnslb.decide.status.alerts.last_check import describe_last_check
from dnslb.model.checks.check_failure_reason import CACHE_NOTE, Reason
from dnslb.model.views.status import DownAddress


@pytest.mark.parametrize(
    ("latest_status", "expected"),
    [(502, f"192.0.2.1: HTTP 502{CACHE_NOTE}"), (404, "192.0.2.2: HTTP 404")],
)
def test_note_about_a_cache_is_quoted_for_the_same_failure(latest_status, expected):
    errors = [
        (DownAddress("192.0.2.1", "", 1, 10.0, True), Reason("status", CACHE_NOTE, status=502)),
        (DownAddress("192.0.2.2", "", 1, 20.0, True), Reason("status", status=latest_status)),
    ]
    assert describe_last_check(errors) == f". Last check of {expected}"
