"""An address whose checks cannot verify the load balancer's ``role`` is never known to be up."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, balancer, settings
from tests.reasons import decode_reasons

DB = "db.example.org"
A, B = "192.0.2.1", "192.0.2.2"
REPLICA_ERROR = "the Redis server is a replica, not a primary"
ROLE_CHECK = Endpoint(Monitor("tcp", A, 6379, service="redis", role="primary"), A)
PORT_CHECKS = [Endpoint(Monitor("tcp", address, 80), address) for address in (A, B)]
LB = replace(balancer(DB, ROLE_CHECK, *PORT_CHECKS), role="primary")


def test_address_without_a_role_check_is_never_added() -> None:
    sim = ControllerSim(settings(LB)).start()
    sim.vote_all("up")
    sim.wait(120)
    assert sim.dns(DB) == (A,)
    *_, view = sim.status.loadbalancers[DB].endpoints
    assert view.verdict.state == "unknown"
    assert view.reason.endswith("no check verifies its role")
    assert [alert.kind for alert in sim.status.attention if alert.severity != "info"] == [
        "role-unchecked"
    ]
    sim.vote_all({A: "down"})
    sim.wait(120)
    assert B not in sim.dns(DB)


def test_published_address_without_a_role_check_stays_until_its_check_fails() -> None:
    sim = ControllerSim(settings(replace(LB, role=None))).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.feed(SettingsChanged(settings(LB)))
    sim.wait(70)
    assert sim.dns(DB) == (A, B)
    sim.vote_all({B: "down"})
    sim.wait(5)
    assert sim.dns(DB) == (A,)


@pytest.mark.parametrize(
    ("failures", "expected"),
    [
        (["connection refused"], (A, B)),
        ([REPLICA_ERROR], (B,)),
        ([REPLICA_ERROR, "connection refused"], (B,)),
        (["connection refused", REPLICA_ERROR], (B,)),
        ([REPLICA_ERROR, None, "connection refused"], (A, B)),
    ],
)
def test_total_outage_republishes_a_server_unless_its_last_known_role_is_wrong(
    failures: list[str | None], expected: tuple[str, ...]
) -> None:
    other = Endpoint(replace(ROLE_CHECK.monitor, host=B), B)
    sim = ControllerSim(settings(replace(balancer(DB, ROLE_CHECK, other), role="primary"))).start()

    def report(first: str | None, second: str | None) -> None:
        votes = {A: "down" if first else "up", B: "down" if second else "up"}
        texts = {index: text for index, text in enumerate((first, second)) if text}
        for agent in sim.settings.agents:
            sim.vote(agent, votes, reasons=decode_reasons(texts))
        sim.wait(15, keep_fresh=False)

    report(None, None)
    for failure in failures:
        report(failure, None)
    assert sim.dns(DB) == (B,)
    report(failures[-1], "connection refused")
    assert sim.dns(DB) == expected
