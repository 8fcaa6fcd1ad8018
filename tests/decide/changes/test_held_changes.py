"""A held change stays visible until it is decided, because alerts and open forms depend on it."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LoopStalled, SettingsChanged
from dnslb.model.dns.records import Failure
from tests.decide.changes.held_change_setup import (
    API,
    IP_A,
    IP_B,
    IP_C,
    IP_D,
    WWW,
    sim_with_held_change,
)
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings


def assert_still_held(sim: ControllerSim, held_id: str) -> None:
    assert sim.held_ids() == [held_id]
    assert "held-withdrawal" in sim.alert_kinds()


def test_held_change_stays_visible_during_a_stall() -> None:
    sim = sim_with_held_change()
    (held_id,) = sim.held_ids()
    sim.now = sim.now.advanced_by(3.0)
    sim.feed(LoopStalled(3.0))
    assert_still_held(sim, held_id)
    sim.vote("a1", {})
    assert_still_held(sim, held_id)
    sim.vote("a2", {})
    assert_still_held(sim, held_id)


def test_approval_during_a_stall_withdraws_exactly_the_held_addresses() -> None:
    sim = sim_with_held_change()
    (held_id,) = sim.held_ids()
    sim.feed(LoopStalled(3.0))
    assert sim.command("approve", held_id).ok
    assert sim.dns(WWW) == (IP_C, IP_D)
    assert sim.held_ids() == []


def test_failure_during_a_stall_is_not_held_before_a_full_check_round() -> None:
    """A withdrawal that only waits for a full round needs no approval."""
    sim = sim_with_held_change()
    (held_id,) = sim.held_ids()
    sim.feed(LoopStalled(3.0))
    sim.vote("a1", {IP_C: "down"})
    sim.vote("a2", {IP_C: "down"}, complete=False)
    assert_still_held(sim, held_id)
    sim.vote_all({})
    assert sim.held_ids() != [held_id], "one more address is held, which is another change"


@pytest.mark.slow
@pytest.mark.parametrize("unreachable_agents", [("a1",), ("a1", "a2", "a3")])
def test_held_change_stays_visible_while_agents_do_not_report(
    unreachable_agents: tuple[str, ...],
) -> None:
    sim = sim_with_held_change()
    (held_id,) = sim.held_ids()
    for agent in unreachable_agents:
        sim._votes_by_agent.pop(agent)
    sim.wait(60)
    assert_still_held(sim, held_id)
    sim.vote_all({IP_A: "down", IP_B: "down", IP_C: "up", IP_D: "up"})
    assert_still_held(sim, held_id)


def test_held_change_stays_visible_after_a_reload_that_changes_every_check() -> None:
    """No agent has run the new checks yet, so every address's health is unknown."""
    sim = sim_with_held_change()
    (held_id,) = sim.held_ids()
    endpoints = [make_endpoint(f"http://{a}:80") for a in (IP_A, IP_B, IP_C, IP_D)]
    changed_lb = make_balancer(WWW, *endpoints, max_withdraw=0.25)
    sim.settings = replace(sim.settings, loadbalancers=(changed_lb, make_balancer(API, IP_C, IP_D)))
    sim.feed(SettingsChanged(sim.settings))
    assert_still_held(sim, held_id)
    sim.vote_all({IP_A: "down", IP_B: "down"})
    assert_still_held(sim, held_id)


def test_held_change_stays_visible_when_another_name_in_the_zone_changes() -> None:
    sim = sim_with_held_change()
    (held_id,) = sim.held_ids()
    endpoints = [make_endpoint(f"http://{a}:80") for a in (IP_A, IP_B, IP_C, IP_D)]
    changed_lb = make_balancer(WWW, *endpoints, max_withdraw=0.25)
    sim.settings = replace(sim.settings, loadbalancers=(changed_lb, make_balancer(API, IP_C, IP_D)))
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all({IP_C: "up"})
    sim.vote_all({IP_D: "up"})
    assert_still_held(sim, held_id)


@pytest.mark.slow
def test_held_change_stays_visible_while_the_zone_is_unreadable() -> None:
    sim = sim_with_held_change()
    (held_id,) = sim.held_ids()
    sim.read_failures.extend([Failure("temporary", "the provider is ill")] * 3)
    assert sim.command("sync").ok
    assert_still_held(sim, held_id)
    sim.wait(60)
    assert_still_held(sim, held_id)


def test_held_change_stays_visible_during_a_pause() -> None:
    sim = sim_with_held_change()
    (held_id,) = sim.held_ids()
    assert sim.command("pause").ok
    sim.vote_all({})
    assert_still_held(sim, held_id)
    assert sim.command("resume").ok
    assert_still_held(sim, held_id)


def test_recovery_cancels_the_held_withdrawal() -> None:
    sim = sim_with_held_change()
    sim.feed(LoopStalled(3.0))
    sim.vote("a1", {IP_A: "up", IP_B: "up"})
    sim.vote("a2", {IP_A: "up", IP_B: "up"})
    assert sim.held_ids() == []


def test_held_unmanaged_record_stays_visible_while_agents_do_not_report() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B)))
    sim.publish(WWW, "192.0.2.99")
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    (held_id,) = sim.held_ids()
    sim._votes_by_agent.clear()
    sim.wait(60)
    assert sim.held_ids() == [held_id]
    assert "held-first-contact" in sim.alert_kinds()
    assert sim.command("approve", held_id).ok
    assert sim.dns(WWW) == ("192.0.2.99",)
    sim.vote_all("up")
    assert sim.dns(WWW) == (IP_A, IP_B)


def test_external_edit_of_an_unmanaged_record_invalidates_its_held_change() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B)))
    sim.publish(WWW, "192.0.2.99")
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    (held_id,) = sim.held_ids()
    sim._votes_by_agent.clear()
    sim.wait(60)
    sim.publish(WWW, "192.0.2.98")
    assert sim.command("sync").ok
    assert held_id not in sim.held_ids()


def test_approval_prompt_names_the_unmanaged_record_that_it_would_delete() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A)))
    sim.publish(WWW, IP_A)
    sim.publish(WWW, "2001:db8::9", rtype="AAAA")
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    [alert] = [alert for alert in sim.status.attention if alert.kind == "held-first-contact"]
    assert alert.sentence.startswith(f"{WWW} AAAA (2001:db8::9) is an existing record")
    assert "approval would delete it, because dnslb has no IPv6 address" in alert.sentence
    response = sim.command("approve", *sim.held_ids())
    assert response.sentence == f"approved the deletion of {WWW} AAAA (2001:db8::9)"
    assert sim.dns(WWW, "AAAA") == ()
