"""Safety rule 4.9: the grace period after a total outage runs from the first recovery."""

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, StateLoaded
from dnslb.model.state.stored_state import TIMER_TABLE_NAMES
from tests.decide.controller_sim import ControllerSim
from tests.decide.interruptions import (
    WWW,
    A,
    B,
    blocked_sentences,
    healthy_sim,
    remove_and_restore,
    successor_of,
)

GRACE_S = 13


def recovering_sim() -> ControllerSim:
    """Simulate a total outage, from which only B has just recovered."""
    sim = healthy_sim()
    sim.vote_all("down")
    sim.wait(20)
    sim.vote_all({B: "up"})
    return sim


def interrupt(sim: ControllerSim, interruption: str) -> ControllerSim:
    if interruption == "removal":
        remove_and_restore(sim, absent_s=0)
    else:
        holds_writes = sim.holds_writes
        sim = successor_of(sim).start()
        sim.holds_writes = holds_writes
    sim.vote_all({A: "down", B: "up"})
    return sim


def assert_withdrawn_after(sim: ControllerSim, delay_s: float) -> None:
    sim.wait(delay_s - 0.1)
    assert sim.dns(WWW) == (A, B)
    sim.wait(0.2)
    assert sim.dns(WWW) == (B,)


@pytest.mark.slow
@pytest.mark.parametrize(("interruption", "period_s"), [("removal", 1), ("restart", 5)])
def test_grace_period_does_not_restart(interruption, period_s):
    sim = recovering_sim()
    for _ in range(10 // period_s):
        sim.wait(period_s)
        sim = interrupt(sim, interruption)
    assert_withdrawn_after(sim, GRACE_S - 10)
    sim.wait(5)
    assert not any(map(sim.state.table, TIMER_TABLE_NAMES))


@pytest.mark.slow
@pytest.mark.parametrize("interruption", ["removal", "restart"])
def test_blocked_withdrawal_is_reported_30_s_after_the_grace_period(interruption):
    sim = recovering_sim()
    sim.holds_writes = True
    for _ in range(4):
        sim.wait(10)
        sim = interrupt(sim, interruption)
    sim.wait(GRACE_S + 30 - 40 - 0.1)
    assert not blocked_sentences(sim)
    sim.wait(0.2)
    assert blocked_sentences(sim)


def test_follower_does_not_repeat_a_grace_period_whose_end_was_not_stored():
    leader = healthy_sim()
    leader.vote_all("down")
    sim = successor_of(leader).start(with_lease=False)
    sim.vote_all("down")
    sim.vote_all({B: "up"})
    sim.wait(GRACE_S + 1)
    sim.feed(StateLoaded(leader.state, 0.0))
    sim.feed(LeaseChanged(sim.make_lease(term=2)))
    assert sim.dns(WWW) == (B,)


@pytest.mark.slow
@pytest.mark.parametrize("restarts_first", [False, True])
def test_relapse_gets_a_new_grace_period(restarts_first):
    sim = recovering_sim()
    sim.wait(8)
    if restarts_first:
        sim = successor_of(sim).start()
    sim.vote_all("down")
    sim.vote_all({B: "up"})
    sim.wait(5)
    assert_withdrawn_after(interrupt(sim, "restart"), GRACE_S - 5)
