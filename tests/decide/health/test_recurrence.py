"""Brief failures that keep recurring are reported, and those of an ordinary day are not."""

import pytest

from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.interruptions import WWW, A, B, healthy_sim

pytestmark = pytest.mark.slow

THIRD = "192.0.2.3"
IPV6 = "2001:db8::1"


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


def fail_in_turn(sim, *addresses, rounds=6, up_s=2):
    for address in addresses * rounds:
        fail(sim, address, down_s=4, up_s=up_s)


def test_servers_that_fail_in_turn_page_from_the_sixth_round_until_they_are_stable():
    sim = healthy_sim()
    fail_in_turn(sim, A, B, rounds=5)
    assert pages(sim) == []
    fail_in_turn(sim, A, B, rounds=1)
    sim.wait(580)
    assert "failing in turn" in pages(sim)[0]
    sim.wait(20)
    assert pages(sim) == []


@pytest.mark.parametrize(
    ("listed", "failing", "up_s"),
    [((A, B, THIRD), (A, B), 2), ((A, IPV6), (A, IPV6), 2), ((A, B), (A, B), 60)],
    ids=["stable server", "one dual-stack server", "too rare"],
)
def test_other_failures_in_turn_do_not_page(listed, failing, up_s):
    sim = healthy_sim(make_balancer(WWW, *listed))
    fail_in_turn(sim, *failing, up_s=up_s)
    assert (pages(sim), unstable_addresses(sim)) == ([], [*failing])


@pytest.mark.parametrize("has_ipv6", [False, True])
def test_certificate_renewals_on_one_server_after_the_other_do_not_page(has_ipv6):
    first, second = ((A, IPV6), (B, "2001:db8::2")) if has_ipv6 else ((A,), (B,))
    sim = healthy_sim(make_balancer(WWW, *first, *second))
    for server in (first, second):
        fail(sim, *server, times=7, down_s=4, up_s=2)
    assert (pages(sim), set(unstable_addresses(sim))) == ([], {*first, *second})


def test_page_needs_each_server_to_fail_between_the_failures_of_the_other():
    sim = healthy_sim()
    for address in (*[A] * 5, *[B] * 6, A):
        fail(sim, address, down_s=4, up_s=2)
    assert pages(sim) == []
    fail(sim, B, down_s=4, up_s=2)
    assert "failing in turn" in pages(sim)[0]


def test_drain_excuses_only_the_failures_of_the_drained_server():
    sim = healthy_sim(make_balancer(WWW, A, B, THIRD))
    assert sim.command("drain", THIRD).ok
    fail_in_turn(sim, A, B, THIRD)
    assert (len(pages(sim)), unstable_addresses(sim)) == (1, [A, B])


def test_published_address_that_no_agent_can_check_does_not_prevent_the_page():
    sim = ControllerSim(settings(make_balancer(WWW, A, B, IPV6), adopt_existing=True))
    sim.publish(WWW, IPV6, rtype="AAAA")
    sim.start().vote_all({A: "up", B: "up"})
    sim.wait(70)
    fail_in_turn(sim, A, B)
    assert (len(pages(sim)), sim.dns(WWW, "AAAA")) == (1, (IPV6,))
