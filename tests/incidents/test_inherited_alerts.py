"""What a new process or leader makes of the alerts in its predecessor's incidents."""

from dataclasses import replace

import pytest

from dnslb.api.alert_kinds import Kind
from dnslb.daemon.alerters.registry import ActiveAlerts, ProviderAlerts
from dnslb.daemon.publish.monitor_list_writer import CONFLICT_WINDOW_S
from dnslb.decide.changes.rewrite_backoff import RESET_AFTER_S
from dnslb.election.kubernetes.state_store import STATE_LOST_ALERT_DURATION_S
from dnslb.incidents.incident_log import IncidentLog
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident, IncidentAlert, OpenAlert


def incident_of(kind, subject="example.org"):
    return Incident("1", "warning", 7.0, "summary", (IncidentAlert(kind, subject, "warning"),))


def seconds_until_resolved(incident):
    log = IncidentLog([incident], Now(0.0, 0.0, 0.0))
    for second in range(0, 7200, 2):
        log.update({}, Now(second, second, second))
        if not any(one.problems for one in log.incidents):
            return second
    pytest.fail("the incident never resolves")


@pytest.mark.parametrize(
    ("kind", "evidence_s"),
    [
        (Kind.RIVAL_WRITER, 3 * RESET_AFTER_S),
        (Kind.MONITOR_LIST_CONTESTED, CONFLICT_WINDOW_S),
        (Kind.KUBERNETES_STATE_LOST, STATE_LOST_ALERT_DURATION_S),
    ],
)
def test_incident_about_past_events_outlasts_a_restart_unless_it_had_ended(kind, evidence_s):
    assert seconds_until_resolved(incident_of(kind)) > evidence_s
    assert seconds_until_resolved(replace(incident_of(kind), ended_wall=8.0)) < 180


def test_provider_inherits_only_its_own_alerts_that_have_not_ended():
    kind = Kind.DELEGATED_ELSEWHERE
    incidents = [
        incident_of(kind, "a.example (public)"),
        incident_of(kind, "b.example (internal)"),
        incident_of(Kind.SIGNATURES_ENDED, "c.example (public)"),
        replace(incident_of(kind, "d.example (public)"), ended_wall=8.0),
    ]
    alerts = ProviderAlerts(ActiveAlerts(lambda: 9.0, lambda: None, lambda: incidents), "public")
    assert alerts.in_open_incidents(kind) == {"a.example": OpenAlert("warning", 7.0)}
