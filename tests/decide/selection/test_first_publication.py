"""The first records of a name: which existing ones are adopted, and what a new name publishes."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.model.dns.records import RRsetKey
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.decide.state.discovery_setup import (
    IP_A,
    IP_B,
    IP_C,
    IP_D,
    WWW,
    discover_addresses,
    discovering_balancer,
)

STANDBY = make_endpoint(f"tcp://{IP_D}:80", priority=1)


def written_values(sim: ControllerSim) -> list[tuple[str, ...]]:
    return [c.after.values for plan in sim.applied_plans for c in plan.changes if c.after]


def test_record_with_the_desired_addresses_is_adopted_whatever_its_ttl() -> None:
    """Rule 3.3 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, ttl=60)))
    sim.publish(WWW, IP_A, IP_B, ttl=3600)
    sim.start().vote_all("up")
    assert sim.records[RRsetKey(WWW, "A")] == (60, (IP_A, IP_B))
    sim.vote_all({IP_B: "down"})
    assert (sim.dns(WWW), sim.held_ids()) == ((IP_A,), [])


@pytest.mark.slow
def test_adoption_survives_a_restart_right_afterwards() -> None:
    """The names pass one by one, which takes more commits than background work may use."""
    lbs = [make_balancer(f"w{i}.example.org", f"192.0.2.{i}", f"198.51.100.{i}") for i in range(12)]
    sim = ControllerSim(settings(*lbs))
    for lb in lbs:
        sim.publish(lb.name, *lb.addresses)
    sim.start()
    for lb in lbs:
        sim.vote_all(dict.fromkeys(lb.addresses, "up"))

    restarted = ControllerSim(sim.settings, records=sim.records, state=sim.state).start()
    failed, working = lbs[-1].addresses
    restarted.vote_all({address: "up" for lb in lbs for address in lb.addresses} | {failed: "down"})
    restarted.wait(15)
    assert (restarted.dns(lbs[-1].name), restarted.held_ids()) == ((working,), [])


def test_ttl_of_an_unmanaged_record_is_unchanged_while_health_is_unknown() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, ttl=60)))
    sim.publish(WWW, IP_A, IP_B, ttl=3600)
    sim.start().vote_all("unknown")
    sim.wait(5)
    assert not sim.applied_plans


@pytest.mark.parametrize("published", [(IP_A,), (IP_B,), (IP_D,), (IP_A, IP_B, IP_D)])
def test_record_with_only_endpoints_is_adopted(published: tuple[str, ...]) -> None:
    """Rule 3.3 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, STANDBY)))
    sim.publish(WWW, *published)
    sim.start().vote_all({IP_A: "up", IP_B: "down", IP_D: "up"})
    sim.wait(5)
    assert (sim.dns(WWW), sim.held_ids()) == ((IP_A,), [])


def test_record_with_a_foreign_address_is_held_until_someone_removes_that() -> None:
    """Rule 3.3 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B)))
    sim.publish(WWW, IP_A, IP_B, IP_C)
    sim.start().vote_all({IP_A: "up", IP_B: "down"})
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)
    assert "held-first-contact" in sim.alert_kinds()
    sim.publish(WWW, IP_A, IP_B)
    sim.command("sync")
    assert (sim.dns(WWW), sim.held_ids()) == ((IP_A,), [])


def test_record_is_not_adopted_until_some_check_passes() -> None:
    """Rule 3.3 of `guard.md`."""
    lb = make_balancer(WWW, IP_A, IP_B, when_all_down="fallback", fallback=(IP_C,))
    sim = ControllerSim(settings(lb))
    sim.publish(WWW, IP_A, IP_B)
    sim.start().vote_all("down")
    sim.wait(15)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert "held-first-contact" in sim.alert_kinds()
    sim.vote_all({IP_A: "up"})
    sim.wait(30)
    assert (sim.dns(WWW), sim.held_ids()) == ((IP_A,), [])


def test_rejection_prevents_the_adoption_of_a_record_with_only_endpoints() -> None:
    """Rule 4.6 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A)))
    sim.publish(WWW, IP_A, IP_B)
    sim.start().vote_all("up")
    assert sim.command("drop", *sim.held_ids()).ok
    sim.feed(SettingsChanged(settings(make_balancer(WWW, IP_A, IP_B))))
    sim.vote_all({IP_A: "up", IP_B: "down"})
    sim.wait(15)
    assert sim.dns(WWW) == (IP_A, IP_B)


def test_record_is_adopted_if_an_address_fails_before_another_has_a_result() -> None:
    """Rule 3.3 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B)))
    sim.publish(WWW, IP_A, IP_B)
    sim.start(with_lease=False).vote_all({IP_A: "up"})
    sim.wait(1)
    sim.vote_all({IP_A: "down"})
    sim.vote_all({IP_B: "up"})
    sim.feed(LeaseChanged(sim.make_lease()))
    assert (sim.dns(WWW), sim.held_ids()) == ((IP_B,), [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("vote_rounds", "has_worked"),
    [
        ([{IP_B: "down"}], True),
        ([{IP_B: "down", IP_C: "down"}], True),
        ([{IP_C: "down"}], False),
        ([{IP_C: "down"}, {IP_B: "down"}], False),
        ([{IP_B: "down"}, {IP_B: "up"}, {IP_C: "down"}], False),
    ],
)
def test_address_with_a_check_pending_has_worked_only_if_a_passing_check_fails(
    vote_rounds: list[dict[str, str]], has_worked: bool
) -> None:
    second_endpoint = make_endpoint(f"tcp://{IP_C}:80", address=IP_B)
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, second_endpoint)))
    sim.publish(WWW, IP_A, IP_B)
    sim.start().vote_all({IP_B: "up"})
    for votes_by_address in (*vote_rounds, {IP_A: "up"}):
        sim.wait(1)
        sim.vote_all(votes_by_address)
    assert (sim.dns(WWW), sim.held_ids()) == ((IP_A,), [])
    sim.wait(5)
    reports_never_healthy = any(
        "since checks began" in alert.sentence for alert in sim.status.attention
    )
    assert reports_never_healthy != has_worked


def sim_with_new_name() -> ControllerSim:
    """Return a running simulation whose new name has a standby already known to be healthy."""
    other_lb = make_balancer("other.example.org", IP_D)
    sim = ControllerSim(settings(other_lb)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.applied_plans.clear()
    sim.feed(SettingsChanged(settings(other_lb, make_balancer(WWW, IP_A, STANDBY))))
    return sim


@pytest.mark.parametrize(("primary_vote", "expected_ip"), [("up", IP_A), ("down", IP_D)])
def test_new_name_waits_for_the_first_result_of_its_primary(
    primary_vote: str, expected_ip: str
) -> None:
    """Rule 3.3 of `guard.md`."""
    sim = sim_with_new_name()
    sim.wait(5)
    sim.vote_all({IP_A: primary_vote})
    sim.wait(5)
    assert written_values(sim) == [(expected_ip,)]


def test_new_name_publishes_its_standby_if_the_primary_stays_unknown() -> None:
    sim = sim_with_new_name()
    sim.wait(12)
    assert not sim.applied_plans
    sim.wait(1)
    assert sim.dns(WWW) == (IP_D,)


def test_new_name_waits_for_discovery_even_if_the_lease_comes_late() -> None:
    sim = ControllerSim(settings(replace(discovering_balancer(), endpoints=(STANDBY,)))).start(
        with_lease=False
    )
    sim.vote_all("up")
    sim.wait(30)
    sim.feed(LeaseChanged(sim.make_lease()))
    sim.wait(2)
    discover_addresses(sim, IP_A)
    sim.vote_all("up")
    sim.wait(5)
    assert written_values(sim) == [(IP_A,)]


def sim_restarted_with_primary_down() -> ControllerSim:
    """Return a new process whose published primary A is down, and whose standby is healthy.

    The standby serves another name, so it does not wait for `up-after`. B has no result yet.
    """
    lbs = make_balancer(WWW, IP_A, IP_B, STANDBY), make_balancer("other.example.org", IP_D)
    old_sim = ControllerSim(settings(*lbs)).start()
    old_sim.vote_all({IP_A: "up", IP_B: "down", IP_D: "up"})
    old_sim.wait(70)
    sim = ControllerSim(old_sim.settings, records=old_sim.records, state=old_sim.state).start()
    sim.vote_all({IP_A: "down", IP_D: "up"})
    sim.wait(5)
    assert sim.status.loadbalancers[WWW].healthy_count == 1
    return sim


@pytest.mark.slow
@pytest.mark.parametrize(("primary_vote", "expected_ip"), [("up", IP_B), ("down", IP_D)])
def test_existing_name_waits_for_its_other_primary_after_a_start(
    primary_vote: str, expected_ip: str
) -> None:
    """Rule 3.3 of `guard.md`."""
    sim = sim_restarted_with_primary_down()
    assert f"for the first health state of {IP_B}" in sim.status.loadbalancers[WWW].sentence
    sim.vote_all({IP_B: primary_vote})
    sim.wait(3.1)
    assert written_values(sim) == [(expected_ip,)]


def test_wait_of_an_existing_name_ends_10_s_after_the_start() -> None:
    sim = sim_restarted_with_primary_down()
    sim.wait(4.9)
    assert not sim.applied_plans
    sim.wait(0.2)
    assert sim.dns(WWW) == (IP_D,)


@pytest.mark.slow
@pytest.mark.parametrize("command", [("drain", IP_A), ("force-down", IP_A), ("force-up", IP_D)])
def test_wait_after_a_start_does_not_delay_an_override(command: tuple[str, str]) -> None:
    sim = sim_restarted_with_primary_down()
    assert sim.command(*command).ok
    assert sim.dns(WWW) == (IP_D,)


def test_new_name_publishes_a_standby_that_is_forced_up_at_once() -> None:
    sim = sim_with_new_name()
    assert sim.command("force-up", IP_D).ok
    assert sim.dns(WWW) == (IP_D,)


def test_existing_name_does_not_wait_for_a_primary_later() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, STANDBY))).start()
    sim.vote_all({IP_A: "up", IP_D: "up"})
    sim.wait(11)
    sim.vote_all({IP_A: "down"})
    assert sim.dns(WWW) == (IP_D,)
