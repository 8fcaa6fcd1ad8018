"""A problem carries the evidence by which an open incident recognizes its cause."""

from dataclasses import replace

import pytest

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.problems import problems_by_key
from dnslb.model.views.status import AlertFacts
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.operations import make_alert

ZONE_ERROR = AlertKey(Kind.ZONE_ERROR, "example.org")


@pytest.mark.parametrize(
    ("own_severity", "effect_severity", "has_evidence"),
    [("critical", "critical", True), ("warning", "critical", True), ("warning", "warning", False)],
)
def test_provider_error_has_evidence_whenever_it_can_page(
    own_severity, effect_severity, has_evidence
):
    error = make_alert(own_severity, *ZONE_ERROR)._replace(facts=AlertFacts(provider_error="no"))
    effect = make_alert(effect_severity, Kind.FAILOVER_BLOCKED, "www.example.org")
    effect = effect._replace(facts=AlertFacts(linked_to=ZONE_ERROR))
    sim = ControllerSim(settings(make_balancer("www.example.org", "192.0.2.1"))).start()
    problem = problems_by_key(replace(sim.status, attention=(error, effect)))[ZONE_ERROR]
    assert (problem.severity == "critical") == has_evidence
    assert bool(problem.evidence) == bool(problem.error) == has_evidence
