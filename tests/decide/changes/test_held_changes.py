"""A held change stays visible until it is decided, because alerts and open forms depend on it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LoopStalled, SettingsChanged
from dnslb.model.dns.records import Failure
from tests.decide.world import World, balancer, endpoint, settings

WWW, API = "www.example.org", "api.example.org"
A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


def held_world(**options: object) -> World:
    """Return a world in which A and B are down: one may be withdrawn, and the other is held."""
    lbs = balancer(WWW, A, B, C, D, max_withdraw=0.25), balancer(API, C, D)
    world = World(settings(*lbs, **options)).start()
    world.vote_all("up")
    world.wait(5)
    world.vote_all({A: "down", B: "down"})
    assert world.dns(WWW) == (B, C, D)
    assert len(world.held()) == 1
    return world


def assert_still(world: World, id_: str) -> None:
    assert world.held() == [id_]
    assert "held-withdrawal" in world.kinds()


def test_held_change_stays_visible_during_a_stall() -> None:
    world = held_world()
    (held,) = world.held()
    world.now = world.now.later(3.0)
    world.feed(LoopStalled(3.0))
    assert_still(world, held)
    world.vote("a1", {})
    assert_still(world, held)
    world.vote("a2", {})
    assert_still(world, held)


def test_approval_during_a_stall_withdraws_exactly_the_held_addresses() -> None:
    world = held_world()
    (held,) = world.held()
    world.feed(LoopStalled(3.0))
    assert world.command("approve", held).ok
    assert world.dns(WWW) == (C, D)
    assert world.held() == []


def test_failure_during_a_stall_is_not_held_before_a_full_check_round() -> None:
    """A withdrawal that only waits for a full round needs no approval."""
    world = held_world()
    (held,) = world.held()
    world.feed(LoopStalled(3.0))
    world.vote("a1", {C: "down"})
    world.vote("a2", {C: "down"}, complete=False)
    assert_still(world, held)
    world.vote_all({})
    assert world.held() != [held], "one more address is held, which is another change"


@pytest.mark.parametrize("agents", [("a1",), ("a1", "a2", "a3")])
def test_held_change_stays_visible_while_agents_do_not_report(agents: tuple[str, ...]) -> None:
    world = held_world()
    (held,) = world.held()
    for agent in agents:
        world._votes.pop(agent)
    world.wait(60)
    assert_still(world, held)
    world.vote_all({A: "down", B: "down", C: "up", D: "up"})
    assert_still(world, held)


def test_held_change_stays_visible_after_a_reload_that_changes_every_check() -> None:
    """No agent has run the new checks yet, so every address's health is unknown."""
    world = held_world()
    (held,) = world.held()
    endpoints = [endpoint(f"http://{a}:80") for a in (A, B, C, D)]
    changed = balancer(WWW, *endpoints, max_withdraw=0.25)
    world.settings = replace(world.settings, loadbalancers=(changed, balancer(API, C, D)))
    world.feed(SettingsChanged(world.settings))
    assert_still(world, held)
    world.vote_all({A: "down", B: "down"})
    assert_still(world, held)


def test_held_change_stays_visible_when_another_name_in_the_zone_changes() -> None:
    world = held_world()
    (held,) = world.held()
    endpoints = [endpoint(f"http://{a}:80") for a in (A, B, C, D)]
    changed = balancer(WWW, *endpoints, max_withdraw=0.25)
    world.settings = replace(world.settings, loadbalancers=(changed, balancer(API, C, D)))
    world.feed(SettingsChanged(world.settings))
    world.vote_all({C: "up"})
    world.vote_all({D: "up"})
    assert_still(world, held)


def test_held_change_stays_visible_while_the_zone_is_unreadable() -> None:
    world = held_world()
    (held,) = world.held()
    world.fail_read.extend([Failure("temporary", "the provider is ill")] * 3)
    assert world.command("sync").ok
    assert_still(world, held)
    world.wait(60)
    assert_still(world, held)


def test_held_change_stays_visible_during_a_pause() -> None:
    world = held_world()
    (held,) = world.held()
    assert world.command("pause").ok
    world.vote_all({})
    assert_still(world, held)
    assert world.command("resume").ok
    assert_still(world, held)


def test_recovery_cancels_the_held_withdrawal() -> None:
    world = held_world()
    world.feed(LoopStalled(3.0))
    world.vote("a1", {A: "up", B: "up"})
    world.vote("a2", {A: "up", B: "up"})
    assert world.held() == []


def test_held_unmanaged_record_stays_visible_while_agents_do_not_report() -> None:
    world = World(settings(balancer(WWW, A, B)))
    world.publish(WWW, "192.0.2.99")
    world.start()
    world.vote_all("up")
    world.wait(5)
    (held,) = world.held()
    world._votes.clear()
    world.wait(60)
    assert world.held() == [held]
    assert "held-first-contact" in world.kinds()
    assert world.command("approve", held).ok
    assert world.dns(WWW) == ("192.0.2.99",)
    world.vote_all("up")
    assert world.dns(WWW) == (A, B)


def test_external_edit_of_an_unmanaged_record_invalidates_its_held_change() -> None:
    world = World(settings(balancer(WWW, A, B)))
    world.publish(WWW, "192.0.2.99")
    world.start()
    world.vote_all("up")
    world.wait(5)
    (held,) = world.held()
    world._votes.clear()
    world.wait(60)
    world.publish(WWW, "192.0.2.98")
    assert world.command("sync").ok
    assert held not in world.held()


def test_approval_prompt_names_the_unmanaged_record_that_it_would_delete() -> None:
    world = World(settings(balancer(WWW, A)))
    world.publish(WWW, A)
    world.publish(WWW, "2001:db8::9", rtype="AAAA")
    world.start()
    world.vote_all("up")
    world.wait(5)
    [row] = [row for row in world.status.attention if row.kind == "held-first-contact"]
    assert row.sentence.startswith(f"{WWW} AAAA (2001:db8::9) is an existing record")
    assert "approval would delete it, because dnslb has no IPv6 address" in row.sentence
    answer = world.command("approve", *world.held())
    assert answer.sentence == f"approved the deletion of {WWW} AAAA (2001:db8::9)"
    assert world.dns(WWW, "AAAA") == ()
