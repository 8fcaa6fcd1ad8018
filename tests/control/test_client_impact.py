"""The impact of alerts that no failed check accompanies."""

from dataclasses import replace

import pytest

from dnslb.api.alert_kinds import Kind
from dnslb.control.client_impact import client_impact
from dnslb.model.views.status import Severity, StatusAlert
from tests.decide.controller_sim import make_balancer
from tests.incidents.notifying_controller import NotifyingController


@pytest.mark.parametrize(("severity", "level"), [("warning", "none"), ("critical", "possible")])
def test_certificate_that_has_expired_everywhere_may_affect_clients(
    severity: Severity, level: str
) -> None:
    status = NotifyingController(
        make_balancer("mail.example.org", "tcp://192.0.2.1:993")
    ).sim.status
    alert = StatusAlert.new(severity, Kind.CERTIFICATE_EXPIRES, "2030-01-01", "expired", "renew")
    impact = client_impact(replace(status, attention=(alert,)), {"names": 0, "of": []})
    assert impact["level"] == level
