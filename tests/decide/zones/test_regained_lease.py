"""Safety rule 2.4: a lease that is regained under the same token has no previous leader."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import (
    LeaderChanged,
    LeaseChanged,
    SettingsChanged,
    WriteEnded,
)
from dnslb.model.dns.records import Capabilities, Failure, WriteOutcome
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
A, B, IP_C = (f"192.0.2.{n}" for n in range(1, 4))


def unfenced_settings(**options):
    lb = make_balancer(WWW, A, B, IP_C)
    return settings(lb, capabilities=Capabilities(write_s_max=10.0), **options)


@pytest.fixture
def sim() -> ControllerSim:
    sim = ControllerSim(unfenced_settings()).start()
    sim.vote_all("up")
    sim.wait(70)
    return sim


def acquire(sim: ControllerSim, **lease_fields) -> None:
    sim.feed(LeaseChanged(replace(sim.make_lease(is_clean_start=False), **lease_fields)))


@pytest.mark.parametrize("gap_s", [1.2, 60])
def test_regained_lease_writes_at_once(sim, gap_s):
    sim.feed(LeaseChanged(None))
    sim.vote_all({A: "down"})
    sim.wait(gap_s)
    assert A in sim.dns(WWW)
    acquire(sim)
    assert sim.dns(WWW) == (B, IP_C)


def test_lost_leases_neither_shorten_nor_restart_a_new_leaders_wait(sim):
    token = sim.make_lease(term=2).token
    sim.feed(LeaseChanged(None))
    sim.vote_all({A: "down"})
    for _ in range(3):
        acquire(sim, token=token)
        sim.wait(2)
        sim.feed(LeaseChanged(None))
        sim.wait(1)
    acquire(sim, token=token)
    sim.wait(0.9)
    assert A in sim.dns(WWW)
    sim.wait(0.2)
    assert A not in sim.dns(WWW)


def test_single_instance_waits_after_another_process_held_its_lock(sim):
    sim.feed(LeaseChanged(None))
    sim.vote_all({A: "down"})
    acquire(sim, runs=frozenset({"n1"}))
    sim.wait(9.9)
    assert A in sim.dns(WWW)
    sim.wait(0.2)
    assert A not in sim.dns(WWW)


def test_write_that_the_loss_interrupted_is_read_before_the_next(sim):
    sim.holds_writes = True
    sim.vote_all({A: "down"})
    (plan,) = sim.queued_plans
    sim.queued_plans.clear()
    sim.holds_reads = True
    sim.feed(LeaseChanged(None))
    sim.feed(WriteEnded(WriteOutcome(plan, Failure("unknown", "the write was interrupted"))))
    acquire(sim)
    sim.wait(5)
    assert sim.queued_plans == []
    sim.finish_read()
    assert sim.queued_plans


def test_zone_that_moved_without_the_lease_is_read_again(sim):
    sim.feed(LeaseChanged(None))
    sim.feed(SettingsChanged(unfenced_settings(place="elsewhere")))
    sim.holds_reads = True
    acquire(sim)
    sim.wait(10)
    assert sim.pending_reads


@pytest.mark.parametrize("ending", ["other leader", "timeout"])
def test_zone_error_lasts_through_brief_losses_of_the_lease(sim, ending):
    sim.refuse_writes(Failure("temporary", "HTTP 500"))
    sim.vote_all({A: "down"})
    for _ in range(2):
        acquire(sim)
        sim.wait(7)
        sim.feed(LeaseChanged(None))
        sim.wait(1)
    assert [a.severity for a in sim.status.attention if a.kind == "zone-error"] == ["critical"]
    if ending == "timeout":
        sim.wait(19)
    else:
        sim.feed(LeaderChanged(2))
    assert "zone-error" not in sim.alert_kinds()
