"""An instance that keeps waiting for a full round of checks raises a critical alert."""

from __future__ import annotations

import pytest

from dnslb.decide.events_and_actions import LoopStalled
from dnslb.decide.status.alerts.root_causes import link_to_root_causes
from tests.decide.world import World, balancer, settings

WWW = "www.example.org"
A, B = "192.0.2.1", "192.0.2.2"


def report_partial_rounds(world: World, seconds: int) -> None:
    for _ in range(seconds // 5):
        world.vote("a1", "up")
        world.vote("a2", "up", complete=False)
        world.vote("a3", "up", complete=False)
        world.wait(5, keep_fresh=False)


@pytest.mark.parametrize(
    ("after_stall", "effect"), [(False, "DNS updates wait"), (True, "withdrawals wait")]
)
def test_agents_that_never_finish_a_round_raise_a_critical_alert(
    after_stall: bool, effect: str
) -> None:
    world = World(settings(balancer(WWW, A, B))).start()
    if after_stall:
        world.vote_all("up")
        world.wait(100)
        world.now = world.now.later(5.0)
        world.feed(LoopStalled(5.0, world.now.mono))
    report_partial_rounds(world, 25)
    assert "gate-closed" not in world.kinds()
    report_partial_rounds(world, 10)
    alert = world.status.attention[0]
    assert (alert.kind, alert.severity) == ("gate-closed", "critical")
    assert effect in alert.sentence
    assert "a2" in alert.next
    assert "a1" not in alert.next
    world.vote("a2", "up")
    assert "gate-closed" not in world.kinds()


def test_missing_agents_raise_only_the_quorum_alert() -> None:
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote("a1", "up")
    world.wait(120)
    alerts = link_to_root_causes(world.status.attention, world.status.zones)
    critical = {alert.kind: alert.part_of for alert in alerts if alert.severity == "critical"}
    assert critical == {"no-quorum-of-agents": None, "failover-blocked": "agents"}
