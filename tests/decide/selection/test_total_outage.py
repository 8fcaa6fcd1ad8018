"""What is published while all endpoints fail and then recover (`safety.md` 4.9)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.model.operator_commands import CommandKind
from dnslb.model.views.status import Status
from tests.decide.world import World, balancer, endpoint, settings

WWW, API = "www.example.org", "api.example.org"
A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
SIX, SEVEN = "2001:db8::6", "2001:db8::7"


def living_world(*addresses: str, **policy: object) -> World:
    world = World(settings(balancer(WWW, *addresses, **policy))).start()
    world.vote_all("up")
    world.wait(5)
    assert published(world) == addresses
    return world


def published(world: World, name: str = WWW) -> tuple[str, ...]:
    return world.dns(name) + world.dns(name, "AAAA")


def die_in_turn(world: World, *addresses: str, gap_s: float = 1.0) -> None:
    for address in addresses:
        world.vote_all({address: "down"})
        world.wait(gap_s)


def restarted(old: World, *, down_s: float = 1.0, **options: object) -> World:
    """Another process that takes over what was stored."""
    new = World(
        replace(old.settings, **options),  # type: ignore[arg-type]
        records=old.records,
        state=old.state,
        now=old.now.later(down_s),
    )
    return new.start(guard_age_s=down_s)


@pytest.mark.parametrize("addresses", [(A, B, C), (A, B, SIX), (SIX, SEVEN), (A, SIX)])
def test_all_addresses_are_republished_when_the_last_one_fails(addresses: tuple[str, ...]) -> None:
    world = living_world(*addresses)
    die_in_turn(world, *addresses)
    assert published(world) == addresses
    for first in addresses:
        world.vote_all({first: "up"})
        world.wait(0.5)
        assert published(world) == addresses, "the set is whole throughout the recovery"
    world.wait(60)
    assert published(world) == addresses


def test_address_withdrawn_over_ten_minutes_ago_is_not_republished() -> None:
    """Rule 4.9 of `safety.md`."""
    world = living_world(A, B, C)
    die_in_turn(world, A, gap_s=595)
    die_in_turn(world, B, gap_s=15)
    die_in_turn(world, C)
    assert published(world) == (B, C)


@pytest.mark.parametrize("order", ["drain", "force-down"])
def test_address_withdrawn_by_an_override_is_not_republished(order: CommandKind) -> None:
    """Rule 4.9 of `safety.md`."""
    world = living_world(A, B, C)
    die_in_turn(world, A)
    assert world.command(order, A).ok
    die_in_turn(world, B, C)
    assert published(world) == (B, C)


def test_addresses_still_down_after_the_recovery_grace_period_are_withdrawn() -> None:
    world = living_world(A, B, C)
    die_in_turn(world, A, B, C)
    world.vote_all({B: "up"})
    world.wait(12.9)
    assert published(world) == (A, B, C)
    world.wait(0.2)
    assert published(world) == (B,)


def test_an_endpoint_that_flaps_during_the_recovery_does_not_shrink_the_set() -> None:
    world = living_world(A, B, C)
    die_in_turn(world, A, B, C)
    for _ in range(3):
        world.vote_all({B: "up"})
        world.wait(2)
        world.vote_all({B: "down"})
        assert published(world) == (A, B, C)
        world.vote_all({C: "up"})
        world.wait(1)
    assert published(world) == (A, B, C)
    world.wait(20)
    assert published(world) == (C,)


def test_total_outage_does_not_republish_a_long_withdrawn_address() -> None:
    world = living_world(A, B, C)
    die_in_turn(world, A, gap_s=601)
    die_in_turn(world, B, C)
    assert published(world) == (B, C)


def test_ten_minute_republish_window_keeps_running_across_a_restart() -> None:
    for away_s, expected in ((300, (A, B, C)), (700, (B, C))):
        world = living_world(A, B, C)
        die_in_turn(world, A, gap_s=100)
        world = restarted(world, down_s=away_s)
        world.vote_all({A: "down", B: "up", C: "up"})
        world.wait(5)
        die_in_turn(world, B, C)
        assert published(world) == expected


@pytest.mark.parametrize("together", [True, False])
def test_total_outage_state_survives_a_restart(together: bool) -> None:
    """If all failed at one instant, DNS never changed, so the outage itself must be stored."""
    world = living_world(A, B, SIX)
    if together:
        world.vote_all("down")
    else:
        die_in_turn(world, A, B, SIX)
    world = restarted(world)
    world.vote_all({A: "down", B: "up", SIX: "down"})
    assert published(world) == (A, B, SIX)
    world.wait(5)
    assert published(world) == (A, B, SIX)
    world.vote_all({SIX: "up"})
    world.wait(60)
    assert published(world) == (B, SIX)


def test_single_failure_during_a_restart_is_not_a_total_outage() -> None:
    world = restarted(living_world(A, B, C))
    world.vote_all({A: "down", B: "up", C: "up"})
    assert published(world) == (B, C)


def test_new_leader_continues_the_recovery_grace_period() -> None:
    world = living_world(A, B, C)
    die_in_turn(world, A, B, C)
    world.vote_all({A: "up"})
    world.wait(5)
    heir = World(world.settings, records=world.records, state=world.state, now=world.now)
    heir.start(lease=False)
    heir.vote_all({A: "up", B: "down", C: "down"})
    heir.wait(1)
    heir.feed(LeaseChanged(heir.lease()))
    heir.vote_all({})
    heir.wait(5)
    assert published(heir) == (A, B, C)
    heir.wait(10)
    assert published(heir) == (A,)


def test_names_that_share_an_endpoint_are_evaluated_independently() -> None:
    world = World(settings(balancer(WWW, A, B), balancer(API, B, C))).start()
    world.vote_all("up")
    world.wait(5)
    die_in_turn(world, A, B)
    assert published(world) == (A, B), "all of it is dead"
    assert published(world, API) == (C,), "one of it lives"
    die_in_turn(world, C)
    assert published(world, API) == (B, C)
    world.vote_all({B: "up"})
    world.wait(20)
    assert published(world) == (B,)
    assert published(world, API) == (B,)


def test_a_reload_during_the_outage_changes_nothing() -> None:
    """This also holds if it changes every check, so that health is unknown for a while."""
    world = living_world(A, B, C)
    die_in_turn(world, A, B, C)
    changed = balancer(WWW, *(endpoint(f"http://{a}:80") for a in (A, B, C)))
    world.settings = replace(world.settings, loadbalancers=(changed,))
    world._votes.clear()
    world.feed(SettingsChanged(world.settings))
    assert published(world) == (A, B, C)
    world.vote_all({A: "down", B: "up", C: "down"})
    world.wait(5)
    assert published(world) == (A, B, C)


def test_republished_addresses_are_withdrawn_after_the_outage_without_approval() -> None:
    """The first withdrawal was within the limit, so counting it again must not hold it now."""
    world = living_world(A, B, C, D, max_withdraw=0.25)
    die_in_turn(world, A, gap_s=61)
    die_in_turn(world, B, gap_s=61)
    die_in_turn(world, C, gap_s=61)
    die_in_turn(world, D, gap_s=61)
    assert published(world) == (A, B, C, D)
    world.vote_all({D: "up"})
    world.wait(20)
    assert published(world) == (D,)
    assert not world.held()


def test_what_the_guard_held_is_held_after_the_outage_too() -> None:
    world = living_world(A, B, C, D, max_withdraw=0.5)
    world.vote_all({A: "down", B: "down", C: "down"})
    assert published(world) == (C, D)
    (held,) = world.held()
    world.vote_all({D: "down"})
    assert published(world) == (A, B, C, D)
    world.vote_all({D: "up"})
    world.wait(20)
    assert published(world) == (C, D)
    assert world.held() == [held]


def test_withdrawing_republished_addresses_counts_against_the_limit() -> None:
    """Otherwise an outage would double the withdrawals allowed in a window."""
    addresses = tuple(f"192.0.2.{i}" for i in range(1, 21))
    world = living_world(*sorted(addresses))
    die_in_turn(world, *addresses[:10], gap_s=0.1)
    die_in_turn(world, *addresses[10:], gap_s=0.1)
    assert len(published(world)) == 20
    world.vote_all(dict.fromkeys(addresses[10:], "up"))
    world.wait(30)
    assert len(published(world)) == 10
    world.vote_all(dict.fromkeys(addresses[10:19], "down"))
    assert len(published(world)) == 10


def test_address_withdrawn_with_approval_is_not_republished() -> None:
    """Neither an approved withdrawal nor a drain counts as a withdrawal for health alone."""
    world = living_world(A, B, C, D, max_withdraw=0.25)
    world.vote_all({A: "down", B: "down"})
    assert world.command("approve", *world.held()).ok
    assert published(world) == (C, D)
    die_in_turn(world, C, D, gap_s=61)
    assert published(world) == (A, C, D)


def test_manually_removed_address_is_not_republished() -> None:
    world = living_world(A, B, C)
    world.vote_all("down")
    world.publish(WWW, B, C)
    assert world.command("sync").ok
    world.wait(5)
    assert published(world) == (B, C)


def test_a_first_start_into_an_outage_publishes_nothing() -> None:
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote_all("down")
    world.wait(30)
    assert published(world) == ()
    world.vote_all({A: "up", B: "up"})
    world.wait(4)
    assert published(world) == (A, B)
    world.vote_all({A: "down"})
    assert published(world) == (B,), "it was never published before: nothing waits for its return"


def test_when_all_down_all_keeps_every_address_during_the_recovery_grace_period() -> None:
    world = living_world(A, B, C, when_all_down="all")
    die_in_turn(world, A, B, C)
    world.vote_all({C: "up"})
    world.wait(5)
    assert published(world) == (A, B, C)
    world.wait(10)
    assert published(world) == (C,)


def rows(status: Status, kind: str) -> list[str]:
    return [row.sentence for row in status.attention if row.kind == kind]


def attention(world: World, kind: str) -> list[tuple[str, str]]:
    return [(row.severity, row.sentence) for row in world.status.attention if row.kind == kind]


def test_losing_all_addresses_of_one_family_raises_a_warning() -> None:
    """The name is served and the status would be green, but clients without IPv6 get no address."""
    world = living_world(A, B, SIX)
    assert attention(world, "family-down") == []
    world.vote_all({A: "down", B: "down"})
    assert published(world) == (SIX,)
    ((severity, sentence),) = attention(world, "family-down")
    assert severity == "warning"
    assert sentence == f"{WWW}: all IPv4 addresses are down, so it has no IPv4 record in DNS"
    world.vote_all({A: "up"})
    world.wait(20)
    assert attention(world, "family-down") == []


def test_removed_unhealthy_address_is_withdrawn_before_its_replacement_is_up() -> None:
    """Rule 4.10 of `safety.md`."""
    world = living_world(A, B, min_published=2)
    die_in_turn(world, A)
    assert published(world) == (A, B)
    lb = balancer(WWW, B, C, min_published=2)
    world.settings = replace(world.settings, loadbalancers=(lb,))
    world.feed(SettingsChanged(world.settings))
    world.vote_all({B: "up"})
    assert published(world) == (B,)


def test_replacement_with_unknown_health_raises_a_warning_after_a_minute() -> None:
    world = living_world(A, B)
    world.settings = replace(world.settings, loadbalancers=(balancer(WWW, A, C),))
    world.feed(SettingsChanged(world.settings))
    world.vote_all({A: "up"})
    world.wait(50)
    assert attention(world, "awaited") == []
    world.wait(20)
    ((severity, sentence),) = attention(world, "awaited")
    assert severity == "warning"
    assert sentence.startswith(f"{WWW}: waiting for health check results for {C}; until then")
    assert sentence.endswith("addresses that were removed from the configuration stay in DNS")
    assert published(world) == (A, B)
    world.vote_all({C: "up"})
    world.wait(5)
    assert attention(world, "awaited") == []
    assert published(world) == (A, C)


def test_losing_an_address_family_of_a_standby_priority_raises_an_alert() -> None:
    """Its addresses were published as the standby for a failed address of the other family."""
    first, second, four = "2001:db8::1", "2001:db8::2", "192.0.2.2"
    spares = [
        endpoint(f"tcp://[{second}]:80", priority=1),
        endpoint(f"tcp://{four}:80", priority=1),
    ]
    lb = balancer(WWW, endpoint(f"tcp://[{first}]:80"), *spares)
    world = World(settings(lb)).start()
    world.vote_all({first: "down", second: "up", four: "up"})
    world.wait(5)
    assert world.dns(WWW) == (four,)
    assert attention(world, "family-down") == []
    world.vote_all({four: "down"})
    world.wait(5)
    assert world.dns(WWW) == ()
    assert len(attention(world, "family-down")) == 1
