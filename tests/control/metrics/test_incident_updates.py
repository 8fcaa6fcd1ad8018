"""The series that describe an open incident as it is now."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from dnslb.control.metrics.alerts import incident_series, update_series, worsened_series
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import AlertFacts, DownAddress, LoadBalancerView, StatusAlert
from tests.doubles.operations import ep, make_lb_view

INCIDENT = Incident(
    "i1", "critical", 0, "at first", (("no-zone", "www", "critical"),), "zone not found (www)"
)
WWW = StatusAlert("critical", "no-zone", "www", 0, "www has no zone", "create it")
API = WWW._replace(subject="api", sentence="api has no zone")
NO_LEADER = StatusAlert("critical", "raft-no-leader", "cluster", 0, "no leader", "start a member")
OUTPUT = "cannot fetch http://192.0.2.1/?token=hunter2"


def describe(
    incident: Incident, alerts: Sequence[StatusAlert] | None, *views: LoadBalancerView
) -> list[tuple[str, ...]]:
    series = update_series(
        [("cluster", incident)],
        lambda _: alerts,
        lambda: "clients get errors",
        {v.name: v for v in views},
    )
    return [labels[1:] for labels in series]


def test_unchanged_incident_has_no_headline() -> None:
    cause = "Cause: zone not found (www) (and 1 other alert). Next step: see dnslbctl status"
    assert describe(INCIDENT, [WWW, API]) == [("", cause, "")]


def test_alert_that_has_ended_is_no_longer_named() -> None:
    cause = "Cause: zone not found (api). Next step: see dnslbctl status"
    assert describe(INCIDENT, [API]) == [("Now: zone not found (api)", cause, "")]


def test_incident_without_alerts_has_recovered_only_if_that_is_known() -> None:
    ((headline, _, _),) = describe(INCIDENT, [])
    assert headline == "State unknown: zone not found (www)"
    ((headline, cause, _),) = describe(replace(INCIDENT, ended_wall=60), [])
    assert headline == "Recovered: zone not found (www)"
    assert cause.startswith("Its alerts ended at 1970-01-01T00:01:00")


def test_follower_does_not_describe_the_leaders_incident() -> None:
    assert describe(INCIDENT, None) == []


def test_only_a_worsened_incident_has_that_series_and_the_impact() -> None:
    worsened = replace(INCIDENT, id="i2", has_worsened=True)
    assert worsened_series([("cluster", INCIDENT), ("cluster", worsened)]) == {"i2": 1}
    assert describe(worsened, [WWW])[0][2] == "clients get errors"


def test_incident_without_alerts_has_no_impact() -> None:
    recovered = replace(INCIDENT, has_worsened=True, ended_wall=60)
    assert describe(recovered, [])[0][2] == ""


def test_long_command_is_not_cut() -> None:
    alert = NO_LEADER._replace(next="dnslbctl approve" + " 85daf824" * 40)
    assert describe(INCIDENT, [alert])[0][1].endswith("Next step: see dnslbctl status")


def test_digest_of_a_secret_is_omitted() -> None:
    url = "http://192.0.2.1:80/?redacted"
    alert = NO_LEADER._replace(
        sentence=f"{url}-1f0c9a7e fails", next=f"dnslbctl clear {url}-1f0c9a7e"
    )
    cause = f"Cause: {url} fails. Next step: see dnslbctl status"
    assert describe(INCIDENT, [alert])[0][1] == cause


def test_alert_that_quotes_nothing_keeps_its_text() -> None:
    assert describe(INCIDENT, [NO_LEADER])[0][1] == "Cause: no leader. Next step: start a member"


@pytest.mark.parametrize(
    "kind",
    [
        "outage",
        "unknown",
        "agent-suspect",
        "held-withdrawal",
        "zone-error",
        "of-a-later-release",
        "",
    ],
)
def test_quotation_in_a_stored_incident_or_a_relayed_alert_is_omitted(kind: str) -> None:
    incident = replace(INCIDENT, kind=kind, summary=OUTPUT)
    alert = WWW._replace(kind=kind, sentence=OUTPUT, next=OUTPUT)
    series = [
        *incident_series([("cluster", incident)]),
        *describe(incident, [alert]),
        *describe(incident, []),
        *describe(replace(incident, ended_wall=60), []),
    ]
    assert len(series) == 4
    assert "hunter2" not in str(series)


@pytest.mark.parametrize(
    ("reason", "expected_text"),
    [
        (Reason("other", OUTPUT), "the check failed"),
        (Reason("status", OUTPUT, 502, redirected_to=OUTPUT), "HTTP 502"),
    ],
)
def test_cause_has_only_the_kind_of_a_failure(reason: Reason, expected_text: str) -> None:
    down = DownAddress("192.0.2.1", "", 1, 0.0, True)
    view = make_lb_view(
        "www", ep("tcp://192.0.2.1:80"), down_addresses=(down,), check_errors=((down, reason),)
    )
    facts = AlertFacts(names=("www",))
    alert = StatusAlert("critical", "outage", "192.0.2.1", 0, str(reason), "", facts=facts)
    ((_, cause, _),) = describe(INCIDENT, [alert], view)
    assert f"192.0.2.1 failed ({expected_text})" in cause
    assert "hunter2" not in cause
