"""Safety rule 4.15: neither an earlier majority nor a clock step ends a stored timer."""

from __future__ import annotations

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, StateLoaded
from tests.decide.controller_sim import ControllerSim, make_balancer
from tests.decide.test_remembered_facts import (
    WWW,
    A,
    B,
    blocked_sentences,
    dispute,
    healthy_sim,
    successor_of,
)


def leader_and_follower() -> tuple[ControllerSim, ControllerSim]:
    """Simulate two members that have found both addresses healthy. Further writes hang."""
    leader = healthy_sim()
    leader.holds_writes = True
    follower = successor_of(leader).start(with_lease=False)
    follower.vote_all("up")
    return leader, follower


def replicate(leader: ControllerSim, follower: ControllerSim) -> None:
    follower.wait(leader.now.mono - follower.now.mono, keep_fresh=False)
    follower.state = leader.state
    follower.feed(StateLoaded(leader.state, 0.0))


def take_over(follower: ControllerSim) -> None:
    follower.feed(LeaseChanged(follower.make_lease(term=2)))


def test_new_leader_keeps_a_failure_that_it_missed():
    leader, sim = leader_and_follower()
    leader.vote_all({A: "down"})
    leader.wait(40)
    replicate(leader, sim)
    dispute(sim)
    take_over(sim)
    sim.wait(5)
    assert blocked_sentences(sim)[0].startswith(f"{A} failed, is not known to have recovered")
    assert list(sim.state.facts.failures) == [f"{WWW} {A}"]


def test_new_leader_ends_a_failure_whose_recovery_it_saw():
    leader, sim = leader_and_follower()
    leader.vote_all({A: "down"})
    sim.vote_all({A: "down"})
    leader.wait(40)
    replicate(leader, sim)
    sim.vote_all({A: "up"})
    dispute(sim)
    take_over(sim)
    sim.wait(10)
    assert (blocked_sentences(sim), sim.state.facts.failures) == ([], {})


@pytest.mark.parametrize(
    ("disturb", "alert_kind"),
    [(dispute, "possibly-down"), (lambda sim: sim.vote_all("unknown"), "failover-blocked")],
)
def test_new_leader_continues_a_lack_of_majorities_that_it_missed(disturb, alert_kind):
    leader, sim = leader_and_follower()
    disturb(leader)
    leader.wait(40)
    replicate(leader, sim)
    disturb(sim)
    take_over(sim)
    sim.wait(19.9)
    assert alert_kind not in sim.alert_kinds()
    sim.wait(0.2)
    assert alert_kind in sim.alert_kinds()


def test_failure_right_after_a_recovery_replaces_the_stored_one():
    sim = healthy_sim(make_balancer(WWW, A, B, down_after_s=60))
    sim.vote_all({A: "down"})
    sim.wait(30.5)
    sim.vote_all({A: "up"})
    sim.vote_all({A: "down"})
    failed_wall = sim.now.wall
    sim.wait(5)
    sim = successor_of(sim).start()
    sim.vote_all({A: "down", B: "up"})
    assert sim.status.loadbalancers[WWW].down_since == {A: pytest.approx(failed_wall, abs=0.01)}
