"""An address whose checks cannot verify the load balancer's ``role`` is never known to be up."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

DB_NAME = "db.example.org"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"
ROLE_CHECK = EndpointSpec(Monitor("tcp", IP_A, 6379, service="redis", role="primary"), IP_A)
PORT_CHECKS = [EndpointSpec(Monitor("tcp", address, 80), address) for address in (IP_A, IP_B)]
LB = replace(make_balancer(DB_NAME, ROLE_CHECK, *PORT_CHECKS), role="primary")


def test_address_without_a_role_check_is_never_added() -> None:
    sim = ControllerSim(settings(LB)).start()
    sim.vote_all("up")
    sim.wait(120)
    assert sim.dns(DB_NAME) == (IP_A,)
    *_, endpoint_view = sim.status.loadbalancers[DB_NAME].endpoints
    assert endpoint_view.verdict.state == "unknown"
    assert endpoint_view.reason.endswith("no check verifies its role")
    assert [alert.kind for alert in sim.status.attention if alert.severity != "info"] == [
        "role-unchecked"
    ]
    sim.vote_all({IP_A: "down"})
    sim.wait(120)
    assert IP_B not in sim.dns(DB_NAME)


def test_published_address_without_a_role_check_stays_until_its_check_fails() -> None:
    sim = ControllerSim(settings(replace(LB, role=None))).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.feed(SettingsChanged(settings(LB)))
    sim.wait(70)
    assert sim.dns(DB_NAME) == (IP_A, IP_B)
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    assert sim.dns(DB_NAME) == (IP_A,)


@pytest.mark.parametrize(("role", "enough"), [("primary", 0), (None, 1)])
def test_second_switchover_does_not_republish_the_demoted_primary(role, enough) -> None:
    checks = [EndpointSpec(replace(ROLE_CHECK.monitor, host=a, role=role), a) for a in (IP_A, IP_B)]
    lb = replace(make_balancer(DB_NAME, *checks, enough=enough), role=role)
    sim = ControllerSim(settings(lb)).start()
    for primary, replica in ((IP_A, IP_B), (IP_B, IP_A)):
        sim.vote_all({primary: "up", replica: "down"})
        sim.wait(30)
    sim.vote_all("down")
    sim.wait(30)
    assert sim.dns(DB_NAME) == (IP_B,)
