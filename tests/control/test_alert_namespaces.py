"""An alert about a team's names carries its namespace, so that it can be routed to that team."""

from dnslb.control.alert_facts import alert_message
from dnslb.control.metrics.alerts import namespace_alert_series
from dnslb.model.views.status import AlertFacts, StatusAlert

WEB = "web.apps.example.org"
TEAM_ALERT = StatusAlert.new("critical", "all-down", WEB, "", "", AlertFacts(namespace="shop"))
OTHER_ALERT = StatusAlert.new("critical", "outage", "192.0.2.1", "", "")


def test_only_a_teams_alert_has_the_field():
    assert alert_message(TEAM_ALERT)["namespace"] == "shop"
    assert "namespace" not in alert_message(OTHER_ALERT)


def test_metric_has_a_teams_alerts_although_their_cause_is_shared():
    notice = TEAM_ALERT._replace(severity="info", kind="long-ttl")
    alerts = [OTHER_ALERT, TEAM_ALERT._replace(part_of=OTHER_ALERT.subject), notice]
    assert namespace_alert_series(alerts) == {("shop", "all-down", "critical", WEB): 1}
