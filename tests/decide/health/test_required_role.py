"""An address whose checks cannot verify the load balancer's ``role`` is never known to be up."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.checks.monitor import Monitor
from tests.decide.world import World, balancer, settings
from tests.reasons import decoded

DB = "db.example.org"
A, B = "192.0.2.1", "192.0.2.2"
REPLICA = "the Redis server is a replica, not a primary"
ROLE_CHECK = Endpoint(Monitor("tcp", A, 6379, service="redis", role="primary"), A)
PORT_CHECKS = [Endpoint(Monitor("tcp", address, 80), address) for address in (A, B)]
LB = replace(balancer(DB, ROLE_CHECK, *PORT_CHECKS), role="primary")


def test_address_without_a_role_check_is_never_added() -> None:
    world = World(settings(LB)).start()
    world.vote_all("up")
    world.wait(120)
    assert world.dns(DB) == (A,)
    *_, view = world.status.loadbalancers[DB].endpoints
    assert view.verdict.state == "unknown"
    assert view.reason.endswith("no check verifies its role")
    assert [row.kind for row in world.status.attention if row.severity != "info"] == [
        "role-unchecked"
    ]
    world.vote_all({A: "down"})
    world.wait(120)
    assert B not in world.dns(DB)


def test_published_address_without_a_role_check_stays_until_its_check_fails() -> None:
    world = World(settings(replace(LB, role=None))).start()
    world.vote_all("up")
    world.wait(70)
    world.feed(SettingsChanged(settings(LB)))
    world.wait(70)
    assert world.dns(DB) == (A, B)
    world.vote_all({B: "down"})
    world.wait(5)
    assert world.dns(DB) == (A,)


@pytest.mark.parametrize(
    ("failures", "expected"),
    [
        (["connection refused"], (A, B)),
        ([REPLICA], (B,)),
        ([REPLICA, "connection refused"], (B,)),
        (["connection refused", REPLICA], (B,)),
        ([REPLICA, None, "connection refused"], (A, B)),
    ],
)
def test_total_outage_republishes_a_server_unless_its_last_known_role_is_wrong(
    failures: list[str | None], expected: tuple[str, ...]
) -> None:
    other = Endpoint(replace(ROLE_CHECK.monitor, host=B), B)
    world = World(settings(replace(balancer(DB, ROLE_CHECK, other), role="primary"))).start()

    def report(first: str | None, second: str | None) -> None:
        votes = {A: "down" if first else "up", B: "down" if second else "up"}
        texts = {index: text for index, text in enumerate((first, second)) if text}
        for agent in world.settings.agents:
            world.vote(agent, votes, reasons=decoded(texts))
        world.wait(15, keep_fresh=False)

    report(None, None)
    for failure in failures:
        report(failure, None)
    assert world.dns(DB) == (B,)
    report(failures[-1], "connection refused")
    assert world.dns(DB) == expected
