"""An address whose checks cannot verify the load balancer's ``role`` is never known to be up."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.reasons import decode_reasons

DB_NAME = "db.example.org"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"
REPLICA_ERROR = "the Redis server is a replica, not a primary"
ROLE_CHECK = Endpoint(Monitor("tcp", IP_A, 6379, service="redis", role="primary"), IP_A)
PORT_CHECKS = [Endpoint(Monitor("tcp", address, 80), address) for address in (IP_A, IP_B)]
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


@pytest.mark.parametrize(
    ("failures", "expected_ips"),
    [
        (["connection refused"], (IP_A, IP_B)),
        ([REPLICA_ERROR], (IP_B,)),
        ([REPLICA_ERROR, "connection refused"], (IP_B,)),
        (["connection refused", REPLICA_ERROR], (IP_B,)),
        ([REPLICA_ERROR, None, "connection refused"], (IP_A, IP_B)),
    ],
)
def test_total_outage_republishes_a_server_unless_its_last_known_role_is_wrong(
    failures: list[str | None], expected_ips: tuple[str, ...]
) -> None:
    other_endpoint = Endpoint(replace(ROLE_CHECK.monitor, host=IP_B), IP_B)
    sim = ControllerSim(
        settings(replace(make_balancer(DB_NAME, ROLE_CHECK, other_endpoint), role="primary"))
    ).start()

    def report_failures(failure_a: str | None, failure_b: str | None) -> None:
        votes_by_address = {
            IP_A: "down" if failure_a else "up",
            IP_B: "down" if failure_b else "up",
        }
        failures_by_index = {
            index: text for index, text in enumerate((failure_a, failure_b)) if text
        }
        for agent in sim.settings.agents:
            sim.vote(agent, votes_by_address, reasons=decode_reasons(failures_by_index))
        sim.wait(15, keep_fresh=False)

    report_failures(None, None)
    for failure in failures:
        report_failures(failure, None)
    assert sim.dns(DB_NAME) == (IP_B,)
    report_failures(failures[-1], "connection refused")
    assert sim.dns(DB_NAME) == expected_ips


@pytest.mark.parametrize("interruption", ["restart", "removal"])
def test_total_outage_does_not_republish_a_server_whose_last_role_is_unknown(
    interruption: str,
) -> None:
    other_endpoint = Endpoint(replace(ROLE_CHECK.monitor, host=IP_B), IP_B)
    lb = replace(make_balancer(DB_NAME, ROLE_CHECK, other_endpoint), role="primary")
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(70)
    for agent in sim.settings.agents:
        sim.vote(agent, {IP_A: "down"}, reasons=decode_reasons({0: REPLICA_ERROR}))
    if interruption == "restart":
        sim = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()
    else:
        sim.feed(SettingsChanged(settings(make_balancer(DB_NAME, other_endpoint))))
        sim.vote_all({})
        sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("down")
    sim.wait(15)
    assert sim.dns(DB_NAME) == (IP_B,)
