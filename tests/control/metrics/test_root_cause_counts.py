"""`dnslb_alerts` has one series for each kind of root cause, `dnslb_incident` for each incident."""

import pytest

from dnslb.control.metrics.alerts import INCIDENTS_PER_SCOPE_MAX, incident_series, root_cause_counts
from dnslb.model.state.notified_incidents import Incident
from tests.dnslbctl.render.alert_setup import (
    WWW,
    start_healthy_sim,
    start_unmanaged_sim,
    status_with_linked_alerts,
)


def test_outage_hides_its_effects_and_names_the_load_balancer():
    sim = start_healthy_sim()
    sim.vote_all("down")
    assert root_cause_counts(status_with_linked_alerts(sim).attention) == {
        ("outage", "critical", "outage", WWW): 1
    }


@pytest.mark.slow
def test_many_alerts_of_a_kind_are_one_series_with_their_number():
    ((labels, count),) = root_cause_counts(
        status_with_linked_alerts(start_unmanaged_sim(120)).attention
    ).items()
    assert (labels[2], count) == ("unmanaged record", 120)
    assert labels[3].endswith(".example.org")


def test_second_alert_of_a_kind_does_not_start_a_new_series():
    alerts = status_with_linked_alerts(start_unmanaged_sim(2)).attention
    assert root_cause_counts(alerts[:1]).keys() == root_cause_counts(alerts).keys()


def test_incident_series_are_bounded_and_only_a_critical_incident_displaces_another():
    def scoped_incident(incident_id, severity, scope="cluster"):
        return scope, Incident(
            incident_id, severity, 0.0, "x" * 1000, (("a", "b", severity),), kind="journal"
        )

    warnings = [scoped_incident(str(n), "warning") for n in range(INCIDENTS_PER_SCOPE_MAX + 5)]
    other_incidents = [
        scoped_incident("page", "critical"),
        scoped_incident("own", "warning", "instance"),
    ]
    series = incident_series(warnings + other_incidents)
    assert {labels[0] for labels in series} == {
        "page",
        "own",
        *map(str, range(INCIDENTS_PER_SCOPE_MAX - 1)),
    }
    assert {len(labels[-1]) for labels in series} == {300}
