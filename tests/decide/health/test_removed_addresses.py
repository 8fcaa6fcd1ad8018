"""An address that is no longer listed waits for its replacement, but only while it is healthy."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged, StateLoaded
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import Failure
from dnslb.model.state.stored_state import StoredState
from tests.decide.state.test_discovered_endpoints import PLACE, WWW, A, B, C, D, find, following
from tests.decide.world import World, balancer, endpoint, settings

EMPTY = "empty.example"


def with_empty_source(lb: LoadBalancer) -> LoadBalancer:
    return replace(lb, sources=(*lb.sources, *following(place=EMPTY).sources))


def serving(lb: LoadBalancer, *found: str) -> World:
    world = World(settings(lb)).start()
    if found:
        find(world, *found)
    world.vote_all("up")
    world.wait(15)
    return world


def reload(world: World, lb: LoadBalancer) -> None:
    world.settings = settings(lb)
    world.feed(SettingsChanged(world.settings))


def checked(world: World) -> set[str]:
    return {monitor.host for monitor in world.checked.monitors}


def test_empty_source_does_not_keep_an_address_that_another_source_dropped() -> None:
    """Rule 4.10 of `safety.md`."""
    world = serving(with_empty_source(following()), A, B)
    find(world, B)
    assert world.dns(WWW) == (B,)


def test_empty_source_does_not_keep_an_address_that_a_reload_removed() -> None:
    """Rule 4.10 of `safety.md`."""
    world = serving(following(A, B))
    reload(world, following(B))
    assert world.dns(WWW) == (B,)


def test_empty_source_does_not_keep_an_address_that_was_dropped_before_the_first_read() -> None:
    """Rule 3.11 of `safety.md`."""
    world = World(settings(with_empty_source(following()), adopt_existing=True))
    world.publish(WWW, A)
    world.hold_reads = True
    world.start()
    find(world, A)
    find(world, B)
    world.vote_all("up")
    world.wait(15)
    world.hold_reads = False
    world.refuse_writes(Failure("refused", "not allowed"))
    world.finish_read()
    world.wait(15)
    assert world.dns(WWW) == (A,)
    world.refuse_writes(None)
    world.wait(60)
    assert world.dns(WWW) == (B,)


def test_new_source_keeps_the_addresses_of_the_source_that_it_replaces() -> None:
    """Rule 4.10 of `safety.md`."""
    world = serving(following(C), A, B)
    reload(world, following(C, place=EMPTY))
    world.wait(100)
    assert world.dns(WWW) == (A, B, C)


def test_empty_source_does_not_delay_the_all_down_policy() -> None:
    world = serving(with_empty_source(following(when_all_down="fallback", fallback=(D,))), A, B)
    world.vote_all("down")
    assert world.dns(WWW) == (D,)


@pytest.mark.parametrize("new", [balancer(WWW, B, C, down_after_s=5), following(B, down_after_s=5)])
def test_removed_address_is_checked_until_it_leaves_dns(new: LoadBalancer) -> None:
    """Rule 4.10 of `safety.md`."""
    world = serving(balancer(WWW, A, B))
    reload(world, new)
    world.wait(30)
    assert A in checked(world)
    world.vote_all({A: "down"})
    world.wait(4)
    assert world.dns(WWW) == (A, B)
    world.wait(1)
    assert world.dns(WWW) == (B,)
    assert A not in checked(world)


@pytest.mark.parametrize("subject", [A, "site:fra"])
def test_address_that_was_drained_at_its_removal_does_not_wait_for_a_replacement(
    subject: str,
) -> None:
    """Rule 4.10 of `safety.md`. The pause keeps the drained address in DNS until it is removed."""
    world = serving(balancer(WWW, replace(endpoint(f"tcp://{A}:80"), site="fra"), B))
    assert world.command("pause").ok
    assert world.command("drain", subject).ok
    reload(world, balancer(WWW, B, C))
    assert world.dns(WWW) == (A, B)
    assert world.command("resume").ok
    assert world.dns(WWW) == (B,)


def test_removed_address_keeps_its_own_check() -> None:
    world = serving(balancer(WWW, f"http://{A}:8080/old", B))
    reload(world, balancer(WWW, B, C))
    assert f"http://{A}:8080/old" in [monitor.url for monitor in world.checked.monitors]


def test_failed_removed_address_leaves_if_only_another_removed_one_is_healthy() -> None:
    world = serving(balancer(WWW, A, B))
    reload(world, following())
    world.vote_all({A: "down"})
    assert world.dns(WWW) == (B,)
    world.vote_all({B: "down"})
    world.wait(100)
    assert world.dns(WWW) == (B,)


def test_failed_removed_primary_fails_over_to_the_standby() -> None:
    standby = endpoint(f"tcp://{D}:80", priority=1)
    world = serving(balancer(WWW, A, standby))
    reload(world, replace(following(), endpoints=(standby,)))
    world.wait(30)
    assert world.dns(WWW) == (A,)
    world.vote_all({A: "down"})
    assert world.dns(WWW) == (D,)


def test_after_a_restart_a_removed_address_borrows_the_check_of_another_endpoint() -> None:
    old = serving(balancer(WWW, A, B))
    world = World(settings(following(B)), records=old.records, state=old.state).start()
    world.vote_all({A: "down", B: "up"})
    world.wait(9)
    assert world.dns(WWW) == (A, B)
    world.wait(1)
    assert world.dns(WWW) == (B,)


def test_removed_address_never_borrows_the_check_of_a_standby() -> None:
    standby = endpoint(f"tcp://{D}:8080", priority=1)
    old = serving(balancer(WWW, A, standby))
    new = settings(replace(following(), endpoints=(standby,)))
    assert checked(World(new, records=old.records, state=old.state).start()) == {D}


def test_follower_checks_a_removed_address_while_the_leader_publishes_it() -> None:
    leader = serving(following(), A, B)
    follower = World(leader.settings, state=leader.state).start(lease=False)
    find(leader, B, C, place=PLACE)
    follower.feed(StateLoaded(leader.state, 0.0))
    assert checked(follower) == {A, B, C}
    leader.vote_all({A: "down"})
    leader.wait(5)
    follower.feed(StateLoaded(leader.state, 0.0))
    assert checked(follower) == {B, C}


def restart(before: World, lb: LoadBalancer) -> World:
    world = World(settings(lb), records=before.records, state=before.state).start()
    world.vote_all("up")
    world.wait(15)
    return world


def test_empty_source_does_not_keep_a_removed_address_after_a_restart() -> None:
    """Rule 4.10 of `safety.md`."""
    world = serving(following(A, B))
    reload(world, following(B, C))
    assert world.dns(WWW) == (A, B)
    assert restart(world, following(B, C)).dns(WWW) == (B, C)


def test_source_that_was_added_later_is_stored_without_a_dns_change() -> None:
    """Rule 4.10 of `safety.md`."""
    world = serving(balancer(WWW, A, B))
    reload(world, following(A, B))
    assert restart(world, following(B)).dns(WWW) == (B,)


def test_new_source_still_keeps_the_replaced_addresses_after_restarts() -> None:
    """Rule 4.10 of `safety.md`."""
    world, new = serving(following(A, B)), following(B, place=EMPTY)
    world = restart(restart(world, new), new)
    assert world.dns(WWW) == (A, B)
    sentence = world.status.loadbalancers[WWW].sentence
    assert f"stays in DNS until {EMPTY} provides endpoints" in sentence


def test_source_keeps_its_own_addresses_if_its_stored_targets_are_lost() -> None:
    world = serving(following(C))
    find(world, A, B)
    world.vote_all("up")
    world.wait(15)
    world.state = StoredState(checkpoint=world.state.checkpoint)
    assert restart(world, following(C)).dns(WWW) == (A, B, C)
