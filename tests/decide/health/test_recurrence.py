"""Brief failures that keep recurring are reported, and those of an ordinary day are not."""

from __future__ import annotations

import pytest

from tests.decide.controller_sim import make_balancer
from tests.decide.interruptions import WWW, A, B, healthy_sim


def fail(sim, *addresses, times=1, down_s=0.2, up_s=20):
    for _ in range(times):
        sim.vote_all(dict.fromkeys(addresses, "down"))
        sim.wait(down_s)
        sim.vote_all(dict.fromkeys(addresses, "up"))
        sim.wait(up_s)


def pages(sim):
    return [alert.sentence for alert in sim.status.attention if alert.kind == "unstable"]


def unstable_addresses(sim):
    return [failures.address for failures in sim.status.loadbalancers[WWW].repeated_failures]


@pytest.mark.parametrize("down_after_s", [0, 15])
def test_third_total_outage_fires_until_there_is_none_for_ten_minutes(down_after_s):
    sim = healthy_sim(make_balancer(WWW, A, B, down_after_s=down_after_s))
    fail(sim, A, B, times=2)
    assert pages(sim) == []
    fail(sim, A, B, up_s=590)
    assert "completely down 3 times" in pages(sim)[0]
    fail(sim, A, B, up_s=590)
    assert "completely down 4 times" in pages(sim)[0]
    assert "Overload" not in pages(sim)[0]
    sim.wait(11)
    assert pages(sim) == []


def test_outages_that_are_further_apart_raise_nothing():
    sim = healthy_sim()
    fail(sim, A, B, times=3, up_s=301)
    assert pages(sim) == []


def test_outages_after_a_withdrawal_name_overload():
    sim = healthy_sim()
    sim.vote_all({A: "down"})
    sim.wait(10)
    fail(sim, B, times=3)
    assert pages(sim)[0].endswith(f"likely cause, because it went down after {A} was withdrawn")


def test_unknown_health_does_not_split_a_failure():
    sim = healthy_sim()
    for vote in ["down", "unknown"] * 7:
        sim.vote_all(vote)
        sim.wait(4)
    assert (pages(sim), unstable_addresses(sim)) == ([], [])


def test_drained_address_does_not_keep_a_name_up():
    sim = healthy_sim()
    assert sim.command("drain", A).ok
    fail(sim, B, times=3)
    assert pages(sim)


@pytest.mark.parametrize(("down_s", "tolerated_count"), [(30, 3), (1, 5)])
def test_address_that_keeps_leaving_and_returning_is_counted(down_s, tolerated_count):
    sim = healthy_sim()
    fail(sim, A, times=tolerated_count, down_s=down_s)
    assert unstable_addresses(sim) == []
    fail(sim, A, down_s=down_s)
    assert (pages(sim), unstable_addresses(sim)) == ([], [A])
    sim.wait(600)
    assert unstable_addresses(sim) == []


def test_failures_before_and_during_a_drain_are_forgotten():
    sim = healthy_sim()
    fail(sim, A, times=6, up_s=2)
    assert sim.command("drain", A).ok
    fail(sim, A, times=6, up_s=2)
    assert unstable_addresses(sim) == []
    assert sim.command("clear", A).ok
    fail(sim, A)
    assert unstable_addresses(sim) == []
