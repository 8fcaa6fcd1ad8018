"""An address whose checks cannot verify the load balancer's ``role`` is never known to be up."""

from __future__ import annotations

from dataclasses import replace

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.checks.monitor import Monitor
from tests.decide.world import World, balancer, settings

DB = "db.example.org"
A, B = "192.0.2.1", "192.0.2.2"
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
