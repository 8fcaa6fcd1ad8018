"""The status and the watchdog leave time for a failover of many names."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from dnslb.decide.events_and_actions import (
    Action,
    DeadlineReached,
    Event,
    LoopStalled,
    PublishStatus,
)
from dnslb.model.current_time import Now
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

pytestmark = pytest.mark.slow

A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
NAMES = [f"n{number}.example.org" for number in range(400)]


class SlowStatusSim(ControllerSim):
    """Each status takes ``status_cost_s``."""

    status_cost_s = 0.0

    def advance(self, seconds: float) -> None:
        """Let time pass without running the controller."""
        self.now = Now(self.now.mono + seconds, self.now.boot + seconds, self.now.wall + seconds)

    def _execute(self, intent: Action) -> Iterable[Event]:
        if isinstance(intent, PublishStatus):
            self.advance(self.status_cost_s)
        return super()._execute(intent)


@pytest.fixture
def sim() -> SlowStatusSim:
    sim = SlowStatusSim(settings(*(make_balancer(name, A, B, C) for name in NAMES), agents=("a",)))
    for name in NAMES:
        sim.publish(name, A, B, C)
    sim.start()
    sim.vote_all("up")
    sim.wait(20)
    return sim


def test_slow_status_is_not_built_between_the_steps_of_a_failover(sim: SlowStatusSim) -> None:
    sim.status_cost_s = 1.0
    old_revision = sim.status.revision
    sim.vote_all({C: "down"})
    assert {sim.dns(name) for name in NAMES} == {(A, B)}
    assert sim.status.revision - old_revision <= 2


def test_lagging_controller_works_four_times_as_long_as_a_status_took(sim: SlowStatusSim) -> None:
    sim.holds_commits = True
    sim.vote_all({C: "down"})
    old_revision = sim.status.revision
    while sim.status.revision == old_revision:
        sim.advance(1.0)
        sim.controller.step(DeadlineReached(), sim.now)
    sim.advance(5.0)
    sim.feed(LoopStalled(0.15, ended_mono=sim.now.mono - 4))
    sim.wait(19)
    assert sim.status.revision == old_revision + 1
    sim.wait(2)
    assert sim.status.revision > old_revision + 1


def test_stuck_write_delays_neither_the_status_for_long_nor_the_page(sim: SlowStatusSim) -> None:
    sim.holds_writes = True
    sim.vote_all({C: "down"})
    sim.wait(2.1)
    assert {view.state for view in sim.status.loadbalancers.values()} == {"degraded"}
    sim.wait(27)
    assert "failover-blocked" not in sim.alert_kinds()
    sim.wait(2)
    assert "failover-blocked" in sim.alert_kinds()
