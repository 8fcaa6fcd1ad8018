"""Safety rule 4.15: neither an earlier majority nor a clock step ends a stored timer."""

import pytest

from dnslb.decide.events_and_actions import LeaderChanged, LeaseChanged, StateLoaded
from tests.decide.controller_sim import ControllerSim, make_balancer
from tests.decide.interruptions import (
    WWW,
    A,
    B,
    blocked_sentences,
    dispute,
    healthy_sim,
    successor_of,
)

pytestmark = pytest.mark.slow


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
    assert blocked_sentences(sim)[0].startswith(f"{A} was last seen down")
    assert list(sim.state.failures) == [f"{WWW} {A}"]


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
    assert (blocked_sentences(sim), sim.state.failures) == ([], {})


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


def blocked_leader() -> ControllerSim:
    sim = healthy_sim()
    sim.holds_writes = True
    sim.vote_all({A: "down"})
    sim.wait(60)
    return sim


def restarted_without_majority(sim: ControllerSim) -> ControllerSim:
    sim = successor_of(sim).start()
    sim.vote_all({A: "unknown", B: "up"})
    return sim


@pytest.mark.parametrize("step_s", [3600, -3600])
@pytest.mark.parametrize("uptime_s", [1, 20])
def test_clock_step_does_not_expire_a_stored_failure(uptime_s, step_s):
    sim = restarted_without_majority(blocked_leader())
    sim.wait(uptime_s)
    sim.now = sim.now._replace(wall=sim.now.wall + step_s)
    sim.vote("a1", {A: "up"})
    sim.wait(5)
    assert blocked_sentences(sim)
    sim = restarted_without_majority(sim)
    sim.wait(5)
    assert blocked_sentences(sim)


def test_stored_failure_of_a_checked_address_lasts_while_no_leader_renews_it():
    sim = successor_of(blocked_leader()).start(with_lease=False)
    sim.feed(LeaderChanged(None))
    sim.vote_all({A: "unknown", B: "up"})
    sim.wait(700)
    sim.vote("a1", {A: "up"})
    assert blocked_sentences(sim)


def test_timers_are_renewed_as_soon_as_a_lapsed_lease_is_regained():
    sim = healthy_sim()
    sim.holds_writes = True
    sim.vote_all({A: "down"})
    sim.wait(3)
    sim.commit_errors.append("the lease has expired")
    sim.wait(2)
    assert sim.state.failures[f"{WWW} {A}"].age_s < 3
    sim.feed(LeaseChanged(None))
    sim.feed(LeaseChanged(sim.make_lease()))
    sim.wait(1)
    assert sim.state.failures[f"{WWW} {A}"].age_s >= 5
