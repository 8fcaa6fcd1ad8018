"""The first records of a name: which existing ones are adopted, and what a new name publishes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.model.dns.records import RRsetKey
from tests.decide.state.test_discovered_endpoints import WWW, A, B, C, D, find, following
from tests.decide.world import World, balancer, endpoint, settings

STANDBY = endpoint(f"tcp://{D}:80", priority=1)


def written(world: World) -> list[tuple[str, ...]]:
    return [c.after.values for plan in world.applied for c in plan.changes if c.after]


def test_record_with_the_desired_addresses_is_adopted_whatever_its_ttl() -> None:
    """Rule 3.3 of `safety.md`."""
    world = World(settings(balancer(WWW, A, B, ttl=60)))
    world.publish(WWW, A, B, ttl=3600)
    world.start().vote_all("up")
    assert world.records[RRsetKey(WWW, "A")] == (60, (A, B))
    world.vote_all({B: "down"})
    assert (world.dns(WWW), world.held()) == ((A,), [])


def test_ttl_of_an_unmanaged_record_is_unchanged_while_health_is_unknown() -> None:
    world = World(settings(balancer(WWW, A, B, ttl=60)))
    world.publish(WWW, A, B, ttl=3600)
    world.start().vote_all("unknown")
    world.wait(5)
    assert not world.applied


@pytest.mark.parametrize(("before", "is_adopted"), [("up", True), ("unknown", False)])
def test_record_is_adopted_if_it_was_desired_before_its_first_read(
    before: str, is_adopted: bool
) -> None:
    """Rule 3.3 of `safety.md`."""
    world = World(settings(balancer(WWW, A, B, C)))
    world.publish(WWW, A, B, ttl=3600)
    world.start(lease=False).vote_all({A: "up", B: "up", C: "down" if is_adopted else before})
    world.vote_all({B: "down"})
    world.feed(LeaseChanged(world.lease()))
    assert world.dns(WWW) == ((A,) if is_adopted else (A, B))
    assert bool(world.held()) != is_adopted


def test_record_is_adopted_if_an_address_fails_before_another_has_a_result() -> None:
    """Rule 3.3 of `safety.md`."""
    world = World(settings(balancer(WWW, A, B)))
    world.publish(WWW, A, B)
    world.start(lease=False).vote_all({A: "up"})
    world.wait(1)
    world.vote_all({A: "down"})
    world.vote_all({B: "up"})
    world.feed(LeaseChanged(world.lease()))
    assert (world.dns(WWW), world.held()) == ((B,), [])


@pytest.mark.parametrize(
    ("results", "is_adopted"),
    [
        ([{B: "down"}], True),
        ([{B: "down", C: "down"}], True),
        # The second check may be wrong: it has never passed.
        ([{C: "down"}], False),
        ([{C: "down"}, {B: "down"}], False),
        ([{B: "down"}, {B: "up"}, {C: "down"}], False),
    ],
)
def test_address_with_a_check_pending_is_adopted_only_if_a_passing_check_fails(
    results: list[dict[str, str]], is_adopted: bool
) -> None:
    """Rule 3.3 of `safety.md`."""
    second_check = endpoint(f"tcp://{C}:80", address=B)
    world = World(settings(balancer(WWW, A, B, second_check)))
    world.publish(WWW, A, B)
    world.start().vote_all({B: "up"})
    for votes in (*results, {A: "up"}):
        world.wait(1)
        world.vote_all(votes)
    assert world.dns(WWW) == ((A,) if is_adopted else (A, B))
    assert bool(world.held()) != is_adopted
    world.wait(5)
    is_from_start = any("since checks began" in row.sentence for row in world.status.attention)
    assert is_from_start != is_adopted


def test_address_that_worked_only_as_a_standby_does_not_cause_adoption() -> None:
    """Rule 3.3 of `safety.md`."""
    as_standby = endpoint(f"tcp://{C}:80", address=B, priority=1)
    world = World(settings(balancer(WWW, A, B, as_standby)))
    world.publish(WWW, A, B)
    world.start().vote_all({A: "up", B: "down", C: "up"})
    world.wait(1)
    world.vote_all({C: "down"})
    assert world.dns(WWW) == (A, B)
    assert world.held()


def test_record_that_is_edited_to_an_earlier_desired_set_is_not_adopted() -> None:
    """Rule 3.3 of `safety.md`."""
    world = World(settings(balancer(WWW, A, B)))
    world.publish(WWW, C)
    world.start().vote_all("up")
    world.vote_all({B: "down"})
    world.publish(WWW, A, B)
    world.command("sync")
    assert world.dns(WWW) == (A, B)
    assert "held-first-contact" in world.kinds()


def with_new_name() -> World:
    """Return a running world whose new name has a standby that is already known to be healthy."""
    other = balancer("other.example.org", D)
    world = World(settings(other)).start()
    world.vote_all("up")
    world.wait(5)
    world.applied.clear()
    world.feed(SettingsChanged(settings(other, balancer(WWW, A, STANDBY))))
    return world


@pytest.mark.parametrize(("primary", "first"), [("up", A), ("down", D)])
def test_new_name_waits_for_the_first_result_of_its_primary(primary: str, first: str) -> None:
    """Rule 3.3 of `safety.md`."""
    world = with_new_name()
    world.wait(5)
    world.vote_all({A: primary})
    world.wait(5)
    assert written(world) == [(first,)]


def test_new_name_publishes_its_standby_if_the_primary_stays_unknown() -> None:
    world = with_new_name()
    world.wait(12)
    assert not world.applied
    world.wait(1)
    assert world.dns(WWW) == (D,)


def test_new_name_waits_for_discovery_even_if_the_lease_comes_late() -> None:
    world = World(settings(replace(following(), endpoints=(STANDBY,)))).start(lease=False)
    world.vote_all("up")
    world.wait(30)
    world.feed(LeaseChanged(world.lease()))
    world.wait(2)
    find(world, A)
    world.vote_all("up")
    world.wait(5)
    assert written(world) == [(A,)]


def restarted_after_primary_failed() -> World:
    """Return a new process whose published primary A is down, and whose standby is healthy.

    The standby serves another name, so it does not wait for `up-after`. B has no result yet.
    """
    lbs = balancer(WWW, A, B, STANDBY), balancer("other.example.org", D)
    before = World(settings(*lbs)).start()
    before.vote_all({A: "up", B: "down", D: "up"})
    before.wait(70)
    world = World(before.settings, records=before.records, state=before.state).start()
    world.vote_all({A: "down", D: "up"})
    world.wait(5)
    assert world.status.loadbalancers[WWW].living == 1
    return world


@pytest.mark.parametrize(("primary", "first"), [("up", B), ("down", D)])
def test_existing_name_waits_for_its_other_primary_after_a_start(primary: str, first: str) -> None:
    """Rule 3.3 of `safety.md`."""
    world = restarted_after_primary_failed()
    assert f"for the first health state of {B}" in world.status.loadbalancers[WWW].sentence
    world.vote_all({B: primary})
    world.wait(3.1)
    assert written(world) == [(first,)]


def test_wait_of_an_existing_name_ends_10_s_after_the_start() -> None:
    world = restarted_after_primary_failed()
    world.wait(4.9)
    assert not world.applied
    world.wait(0.2)
    assert world.dns(WWW) == (D,)


@pytest.mark.parametrize("command", [("drain", A), ("force-down", A), ("force-up", D)])
def test_wait_after_a_start_does_not_delay_an_override(command: tuple[str, str]) -> None:
    world = restarted_after_primary_failed()
    assert world.command(*command).ok
    assert world.dns(WWW) == (D,)


def test_new_name_publishes_a_standby_that_is_forced_up_at_once() -> None:
    world = with_new_name()
    assert world.command("force-up", D).ok
    assert world.dns(WWW) == (D,)


def test_existing_name_does_not_wait_for_a_primary_later() -> None:
    world = World(settings(balancer(WWW, A, B, STANDBY))).start()
    world.vote_all({A: "up", D: "up"})
    world.wait(11)
    world.vote_all({A: "down"})
    assert world.dns(WWW) == (D,)
