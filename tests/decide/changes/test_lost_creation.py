"""An RRset that someone else creates before dnslb's own creation succeeds is not dnslb's."""

import pytest

from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.interruptions import WWW, A, B, successor_of

FOREIGN = "203.0.113.7"


def sim_with_failed_creation() -> ControllerSim:
    sim = ControllerSim(settings(make_balancer(WWW, A, B))).start()
    sim.refuse_writes(Failure("unknown", "timed out"))
    sim.vote_all("up")
    sim.wait(5)
    assert sim.refused_write_count
    sim.refuse_writes(None)
    return sim


@pytest.mark.parametrize("is_restarted", [False, True])
def test_records_that_appear_during_a_creation_need_approval(is_restarted: bool) -> None:
    sim = sim_with_failed_creation()
    sim.publish(WWW, FOREIGN)
    if is_restarted:
        sim = successor_of(sim).start()
        sim.vote_all("up")
    sim.wait(60)
    assert sim.dns(WWW) == (FOREIGN,)
    assert sim.command("approve", *sim.held_ids()).ok
    sim.wait(5)
    assert sim.dns(WWW) == (A, B)


def test_partly_applied_creation_is_completed() -> None:
    sim = sim_with_failed_creation()
    sim.publish(WWW, A)
    sim.wait(60)
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
def test_creation_that_a_read_confirms_stays_ours_after_an_edit() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A, B))).start()
    sim.lose_responses(True)
    sim.holds_writes = True
    sim.vote_all("up")
    sim.wait(3)
    sim.holds_writes, sim.holds_reads = False, True
    sim.finish_writes()
    assert sim.command("pause").ok
    sim.vote_all({A: "down"})
    sim.wait(5)
    sim.holds_reads = False
    while sim.pending_reads:
        sim.finish_read()
    sim.publish(WWW, A, B, FOREIGN)
    sim.wait(700)
    assert sim.command("resume").ok
    sim.wait(60)
    assert sim.dns(WWW) == (B,)
