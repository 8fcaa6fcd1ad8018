"""A controller that lags catches up with its queued reports and stalls in one pass."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.event_backlog import LAG_S_MIN, POSTPONED_S_MAX
from dnslb.decide.events_and_actions import (
    Commit,
    DeadlineReached,
    LoopStalled,
    PublishStatus,
    ReportArrived,
    ZoneResultBatch,
)
from dnslb.model.current_time import Now
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.controller_sim import ControllerSim
from tests.decide.healthy_setup import NAME, THREE_IPS, start_sim


def failure_report(sim: ControllerSim, agent: str, waited_s: float) -> ReportArrived:
    votes = bytes([UP, UP, DOWN])
    arrived_mono = sim.now.mono - waited_s
    return ReportArrived(Report(agent, sim.status.monitors, votes, arrived_mono, sim.now.wall))


def test_late_reports_and_stalls_share_one_pass_that_is_due_at_once() -> None:
    sim = start_sim()
    revision = sim.status.revision
    for agent in sim.settings.agents:
        assert sim.controller.step(failure_report(sim, agent, LAG_S_MIN), sim.now) == []
        assert sim.controller.step(LoopStalled(0.2, sim.now.mono - LAG_S_MIN), sim.now) == []
    assert sim.status.revision == revision
    assert sim.controller.deadline() == sim.now.mono
    sim.feed(DeadlineReached())
    assert sim.dns(NAME) == THREE_IPS[:2]


def test_timely_report_completes_the_pass_of_the_late_ones() -> None:
    sim = start_sim()
    for agent in sim.settings.agents:
        sim.controller.step(failure_report(sim, agent, LAG_S_MIN), sim.now)
    actions = sim.controller.step(failure_report(sim, sim.settings.agents[0], 0.0), sim.now)
    assert {Commit, PublishStatus} <= {type(action) for action in actions}


@pytest.mark.parametrize(("lag_s", "delay_s"), [(LAG_S_MIN, POSTPONED_S_MAX), (5, 5), (20, 10)])
def test_endless_late_reports_do_not_postpone_the_pass_for_ever(lag_s, delay_s) -> None:
    sim = start_sim()
    sim.wait(20, keep_fresh=False)
    began_mono = sim.now.mono
    commit_delays_s = []
    for _ in range(int(16 * (delay_s + 1))):
        for agent in sim.settings.agents:
            actions = sim.controller.step(failure_report(sim, agent, lag_s), sim.now)
            commit_delays_s += [sim.now.mono - began_mono for a in actions if isinstance(a, Commit)]
        sim.now = Now(sim.now.mono + 0.0625, sim.now.boot + 0.0625, sim.now.wall + 0.0625)
    assert commit_delays_s == [delay_s]


def test_followed_events_share_the_pass_of_the_next_one() -> None:
    sim = start_sim()
    *first_reports, last_report = (failure_report(sim, a, 0.0) for a in sim.settings.agents)
    for event in (*first_reports, ZoneResultBatch(())):
        assert sim.controller.step(replace(event, is_followed=True), sim.now) == []
    sim.feed(last_report)
    assert sim.dns(NAME) == THREE_IPS[:2]
