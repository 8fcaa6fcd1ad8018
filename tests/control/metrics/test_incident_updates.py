"""The series that describe an open incident as it is now."""

from collections.abc import Sequence
from dataclasses import replace

from dnslb.control.metrics.alerts import update_series, worsened_series
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import StatusAlert

INCIDENT = Incident(
    "i1", "critical", 0, "at first", (("no-zone", "www", "critical"),), "zone not found (www)"
)
WWW = StatusAlert("critical", "no-zone", "www", 0, "www has no zone", "create it")
API = WWW._replace(subject="api", sentence="api has no zone")


def describe(incident: Incident, alerts: Sequence[StatusAlert] | None) -> list[tuple[str, ...]]:
    series = update_series([("cluster", incident)], lambda _: alerts, lambda: "clients get errors")
    return [labels[1:] for labels in series]


def test_unchanged_incident_has_no_headline() -> None:
    cause = "Cause: www has no zone (and 1 other alert). Next step: create it"
    assert describe(INCIDENT, [WWW, API]) == [("", cause, "")]


def test_alert_that_has_ended_is_no_longer_named() -> None:
    cause = "Cause: api has no zone. Next step: create it"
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
    alert = WWW._replace(next="dnslbctl approve" + " 85daf824" * 40)
    assert describe(INCIDENT, [alert])[0][1].endswith("Next step: see dnslbctl status")


def test_digest_of_a_secret_is_omitted() -> None:
    url = "http://192.0.2.1:80/?redacted"
    alert = WWW._replace(sentence=f"{url}-1f0c9a7e fails", next=f"dnslbctl clear {url}-1f0c9a7e")
    cause = f"Cause: {url} fails. Next step: see dnslbctl status"
    assert describe(INCIDENT, [alert])[0][1] == cause
