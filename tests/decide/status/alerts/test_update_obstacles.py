"""An outage alert names what really keeps a failed address in DNS."""

import pytest

from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import make_balancer
from tests.decide.status.alerts.outage_setup import (
    API,
    WWW,
    fail_endpoints,
    healthy_sim,
    outage_texts,
)

A, B = "192.0.2.1", "192.0.2.2"
GRACE_TEXT = " to spread the load after a total outage"


def pause(sim):
    assert sim.command("pause", WWW).ok


def fail_reads(sim):
    sim.refuse_reads("connection refused")
    sim.command("sync")


def fill_disk(sim):
    sim.commit_errors.extend(["the disk is full"] * 100)


def edit_record(sim):
    sim.publish(WWW, A, B, "198.51.100.1")
    sim.command("sync")


def reject_repair(sim):
    edit_record(sim)
    assert sim.command("drop", *sim.held_ids()).ok


def sim_in_total_outage(*lbs, **options):
    sim = healthy_sim(*(lbs or [make_balancer(WWW, A, B)]), **options)
    fail_endpoints(sim, A)
    sim.wait(2)
    fail_endpoints(sim, B)
    sim.wait(30)
    return sim


def assert_reason(sim, reason):
    (text,) = outage_texts(sim)
    assert text == f"{B} in {WWW} failed but is still in DNS{reason}; 1 of 2 endpoints healthy"


def test_grace_period_is_named_if_nothing_else_keeps_the_address():
    sim = sim_in_total_outage()
    sim.vote_all({A: "up"})
    sim.wait(5)
    assert_reason(sim, GRACE_TEXT)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("obstruct", "reason"),
    [
        (pause, "DNS updates are paused"),
        (fail_reads, "dnslb cannot update the zone"),
        (fill_disk, "dnslb cannot save its state"),
        (edit_record, "a change to the record is held for approval"),
    ],
)
def test_obstacle_is_named_during_and_after_the_grace_period(obstruct, reason):
    sim = sim_in_total_outage(drift="hold")
    obstruct(sim)
    sim.vote_all({A: "up"})
    for wait_s in (5, 60):
        sim.wait(wait_s)
        assert_reason(sim, f", because {reason}")


@pytest.mark.slow
def test_grace_period_is_named_again_when_the_pause_ends():
    sim = sim_in_total_outage()
    pause(sim)
    sim.vote_all({A: "up"})
    sim.wait(5)
    assert sim.command("resume").ok
    assert_reason(sim, GRACE_TEXT)


@pytest.mark.slow
def test_grace_period_is_not_named_while_the_recovered_address_is_missing_from_dns():
    sim = healthy_sim(make_balancer(WWW, A, B))
    fail_endpoints(sim, A)
    sim.wait(700)  # Too long for a last resort.
    fail_endpoints(sim, B)
    sim.wait(30)
    sim.holds_writes = True
    sim.vote_all({A: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (B,)
    assert_reason(sim, "")


@pytest.mark.slow
def test_each_name_gets_its_own_reason():
    sim = sim_in_total_outage(make_balancer(WWW, A, B), make_balancer(API, A, B))
    pause(sim)
    sim.vote_all({A: "up"})
    sim.wait(5)
    (text,) = outage_texts(sim)
    assert f"In {API}, {B} failed but is still in DNS{GRACE_TEXT}" in text
    assert f"In {WWW}, {B} failed but is still in DNS, because DNS updates are paused" in text


@pytest.mark.slow
def test_pause_is_not_blamed_for_a_last_resort():
    sim = sim_in_total_outage()
    pause(sim)
    assert "their addresses stay in DNS as a last resort" in outage_texts(sim)[0]


def test_rejected_change_is_named():
    sim = healthy_sim(make_balancer(WWW, A, B), drift="hold")
    fail_endpoints(sim, B)
    reject_repair(sim)
    assert_reason(sim, ", because an operator rejected a change to the record")


def test_refused_withdrawal_is_named():
    sim = healthy_sim(make_balancer(WWW, A, B))
    sim.refuse_writes(Failure("refused", "the policy forbids it", is_isolated=True))
    fail_endpoints(sim, B)
    sim.wait(20)
    assert sim.status.zones["example.org"].refused == (WWW,)
    assert_reason(sim, ", because the provider refuses the update")


def test_held_change_of_the_other_address_family_is_not_blamed():
    sim = healthy_sim(make_balancer(WWW, A, B, "2001:db8::1"), drift="hold")
    sim.publish(WWW, "2001:db8::99", rtype="AAAA")
    sim.command("sync")
    assert sim.held_ids()
    sim.holds_writes = True
    fail_endpoints(sim, B)
    assert "failed but is still in DNS; " in outage_texts(sim)[0]
