"""The advice for checks that miss the application, and the unique query that it recommends."""

import pytest

from dnslb.advice.response_origin import PassingCheck, summarize_origins
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.response_origin import OriginNote
from dnslb.sources.prober.checks.web.request_target import fill_unique_query


@pytest.mark.parametrize(
    ("note", "path", "options_path", "expected_advice", "unwanted_advice"),
    [
        ("cache", "/", "", 'set options-path = "/"', "exclude"),
        ("cache", "/up", "/", 'set path = "/up?dnslb-unique"', "options-path"),
        ("cache", "/?dnslb-unique", "", "exclude the checked path", "set "),
        ("file", "/", "", "set path", "options-path"),
        ("file", "/health", "", "check a path that the application answers", "set path"),
    ],
)
def test_advice_never_names_a_setting_that_is_already_there(
    note: OriginNote, path: str, options_path: str, expected_advice: str, unwanted_advice: str
) -> None:
    endpoint = template_endpoint("www.example.org", "192.0.2.1", path)
    checks = [
        PassingCheck(endpoint.address, endpoint.monitor, note)
        for endpoint in expand_check(endpoint, AutoCheck("http", 80), options_path)
        if endpoint.monitor.protocol == "http"
    ]
    ((_, text),) = summarize_origins(checks)
    assert expected_advice in text
    assert unwanted_advice not in text


@pytest.mark.parametrize("status", [401, 0])
@pytest.mark.parametrize("has_credentials", [False, True])
def test_login_of_the_web_server_gets_advice_on_credentials(
    status: int, has_credentials: bool
) -> None:
    headers = (("Authorization", SourcedValue("file:x", "Basic eDp5")),) * has_credentials
    endpoint = template_endpoint("www.example.org", "192.0.2.1", http=HttpOptions(headers=headers))
    ((_, text),) = summarize_origins(
        [PassingCheck(endpoint.address, endpoint.monitor, "proxy", status)]
    )
    assert (
        "correct the check's credentials" if has_credentials else "set user and password"
    ) in text
    assert ("set path" in text) == (status != 401)


def test_only_a_path_with_the_unique_parameter_changes_between_requests() -> None:
    assert fill_unique_query("/?a&dnslb-unique") != fill_unique_query("/?a&dnslb-unique")
    assert fill_unique_query("/dnslb-unique") == "/dnslb-unique"
