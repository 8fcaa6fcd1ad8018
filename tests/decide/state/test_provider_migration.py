"""When the provider or its location changes, ownership does not move with it (`safety.md` 3.8)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.model.balancers.provider_suffix_rules import PLACE_OF_ALL
from dnslb.model.dns.records import Capabilities, Failure, RRsetKey
from dnslb.model.election.lease import NOBODYS_EPOCH, FencingToken
from dnslb.model.state.stored_state import StoredState
from tests.decide.world import World, balancer, settings

NAME, OTHER, GONE = "www.example.org", "www.example.net", "old.example.org"
THREE = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
FOREIGN = "198.51.100.9"
ZONES = ("example.org", "example.net")
MARKED = Capabilities(fenced=True, marked=True, shared=True)
SHARED = Capabilities(shared=True)
OURS = FencingToken("owner", 1, 0, "another run")


def world_at(place: str, state: StoredState, *names: str, **options: object) -> World:
    balancers = [balancer(name, *THREE) for name in names or (NAME,)]
    given = settings(*balancers, place=place, owner_id="owner", **options)
    return World(given, zones=ZONES, state=state)


def left_at(place: str, *names: str, capabilities: Capabilities = MARKED) -> StoredState:
    """Return the stored state of an instance that had published everything there."""
    world = world_at(place, StoredState(), *names, capabilities=capabilities).start()
    run(world)
    assert world.dns(NAME) == THREE
    return world.state


def run(world: World, *down: str) -> World:
    world.vote_all({address: "down" if address in down else "up" for address in THREE})
    world.wait(5)
    return world


def test_records_stay_owned_if_the_provider_location_is_unchanged() -> None:
    world = world_at("a", left_at("a"), capabilities=MARKED)
    world.publish(NAME, FOREIGN)
    run(world.start())
    assert world.dns(NAME) == THREE


@pytest.mark.parametrize("capabilities", [Capabilities(), SHARED, MARKED])
def test_records_at_a_new_provider_location_are_unmanaged(capabilities: Capabilities) -> None:
    world = world_at("b", left_at("a"), capabilities=capabilities)
    world.publish(NAME, FOREIGN)
    run(world.start())
    assert world.dns(NAME) == (FOREIGN,)
    assert len(world.held()) == 1
    assert world.command("approve", *world.held()).ok
    assert world.dns(NAME) == THREE
    again = world_at("b", world.state, capabilities=capabilities)
    again.publish(NAME, FOREIGN)
    run(again.start())
    assert again.dns(NAME) == THREE


@pytest.mark.parametrize(
    ("marker", "after"),
    [
        (OURS, THREE[1:]),
        (OURS._replace(epoch=NOBODYS_EPOCH), THREE),
        (None, THREE),
    ],
)
def test_records_stay_owned_at_a_new_server_that_has_our_ownership_marker(
    marker: FencingToken | None, after: tuple[str, ...]
) -> None:
    """A standby primary, at a moment when an address has to go."""
    world = world_at("b", left_at("a"), capabilities=MARKED)
    world.publish(NAME, *THREE)
    if marker is not None:
        world.markers["example.org"] = marker
    run(world.start(), THREE[0])
    assert world.dns(NAME) == after
    assert len(world.held()) == (after == THREE)


def test_ownership_after_relocation_is_decided_per_zone() -> None:
    world = world_at("b", left_at("a", NAME, OTHER), NAME, OTHER, capabilities=MARKED)
    world.markers["example.net"] = OURS
    world.publish(NAME, FOREIGN)
    world.publish(OTHER, FOREIGN)
    run(world.start())
    assert (world.dns(NAME), world.dns(OTHER)) == ((FOREIGN,), THREE)
    assert world.state.checkpoint.places == {PLACE_OF_ALL: "b"}


def test_relocation_result_is_stored_before_the_ownership_marker_is_written() -> None:
    """A crash between the two must not turn unmanaged records into ours."""
    world = world_at("b", left_at("a"), capabilities=MARKED)
    world.publish(NAME, FOREIGN)
    world.hold_commits = True
    run(world.start())
    assert (world.markers, world.dns(NAME)) == ({}, (FOREIGN,))
    world.finish_commits()
    run(world)
    assert world.markers["example.org"] == world.token
    again = world_at("b", world.state, capabilities=MARKED)
    again.markers.update(world.markers)
    again.publish(NAME, FOREIGN)
    run(again.start())
    assert again.dns(NAME) == (FOREIGN,)


def test_state_of_an_older_release_is_bound_to_the_first_provider_location() -> None:
    state = left_at("a")
    state = replace(state, checkpoint=replace(state.checkpoint, places={}))
    upgraded = world_at("a", state, capabilities=MARKED)
    upgraded.publish(NAME, *THREE[:1])
    run(upgraded.start())
    assert upgraded.dns(NAME) == THREE
    moved = world_at("b", upgraded.state, capabilities=MARKED)
    moved.publish(NAME, FOREIGN)
    run(moved.start())
    assert moved.dns(NAME) == (FOREIGN,)


def test_provider_location_is_stored_even_if_dns_needs_no_write() -> None:
    state = left_at("a")
    state = replace(state, checkpoint=replace(state.checkpoint, places={}))
    upgraded = world_at("a", state, capabilities=MARKED)
    upgraded.publish(NAME, *THREE)
    run(upgraded.start())
    assert upgraded.applied == []
    assert upgraded.state.checkpoint.places == {PLACE_OF_ALL: "a"}


@pytest.mark.parametrize("ours", [True, False])
def test_released_names_stay_owned_only_if_the_relocated_zone_has_our_marker(ours: bool) -> None:
    world = world_at("b", left_at("a", NAME, GONE), capabilities=MARKED)
    if ours:
        world.markers["example.org"] = OURS
    world.publish(GONE, *THREE)
    run(world.start())
    assert world.status.released == ((GONE,) if ours else ())
    assert world.command("release", GONE, delete=True).ok == ours
    assert world.dns(GONE) == (() if ours else THREE)


def test_relocated_zone_is_not_written_until_its_marker_is_readable() -> None:
    world = world_at("b", left_at("a"), capabilities=MARKED)
    world.markers["example.org"] = OURS
    world.publish(NAME, FOREIGN)
    world.fail_marker.extend([Failure("temporary", "the server is away")] * 3)
    run(world.start(lease=False))
    world.feed(LeaseChanged(world.lease()))
    assert (world.dns(NAME), world.markers["example.org"]) == ((FOREIGN,), OURS)
    assert world.status.zones["example.org"].error == "the server is away"
    world.wait(30)
    assert world.dns(NAME) == THREE


@pytest.mark.parametrize("stands", [THREE, (*THREE[:2], FOREIGN)])
def test_shared_directory_at_another_path_is_recognized_by_its_records(
    stands: tuple[str, ...],
) -> None:
    """There is no marker, but the records match, so a failed address is withdrawn."""
    world = world_at("b", left_at("a", capabilities=SHARED), capabilities=SHARED)
    world.publish(NAME, *stands)
    run(world.start(), THREE[0])
    assert world.dns(NAME) == (THREE[1:] if stands == THREE else stands)


@pytest.mark.parametrize("stands", [THREE, (*THREE[:2], FOREIGN)])
def test_without_a_marker_the_unconfirmed_first_write_of_the_last_leader_is_recognized(
    stands: tuple[str, ...],
) -> None:
    before = world_at("a", StoredState(), capabilities=SHARED)
    before.slow = True
    run(before.start())
    (owned,) = before.state.checkpoint.owned.values()
    assert (owned.values, owned.intended) == ((), THREE)
    world = world_at("b", before.state, capabilities=SHARED)
    world.publish(NAME, *stands)
    run(world.start(), THREE[0])
    assert world.dns(NAME) == (THREE[1:] if stands == THREE else stands)


def test_follower_shows_records_published_by_a_member_with_another_location() -> None:
    """Members of one cluster may have keys and mount paths of their own."""
    world = world_at("b", left_at("a"), capabilities=MARKED)
    run(world.start(lease=False))
    assert world.status.loadbalancers[NAME].published == THREE
    (before,) = world.settings.providers
    rotated = replace(before, place="c")
    world.feed(SettingsChanged(replace(world.settings, providers=(rotated,))))
    assert world.status.loadbalancers[NAME].published == THREE


def test_leader_change_between_different_provider_locations_needs_no_approval() -> None:
    state, markers = left_at("a", NAME, GONE), {"example.org": OURS}
    for term, place in enumerate("bab", 1):
        world = world_at(place, state, capabilities=MARKED)
        world.markers.update(markers)
        world.publish(NAME, *THREE)
        world.publish(GONE, *THREE)
        world.start(lease=False).feed(LeaseChanged(world.lease(term=term, nonce=f"n{term}")))
        run(world, THREE[0])
        assert (world.dns(NAME), world.held()) == (THREE[1:], [])
        assert world.status.released == (GONE,)
        state, markers = world.state, world.markers


def test_without_a_marker_only_the_manually_edited_name_becomes_unmanaged() -> None:
    """A shared directory that is mounted elsewhere on this member."""
    other = "api.example.org"
    state = left_at("a", NAME, other, GONE, capabilities=SHARED)
    world = world_at("b", state, NAME, other, capabilities=SHARED)
    world.publish(NAME, *THREE)
    world.publish(GONE, *THREE)
    world.publish(other, FOREIGN)
    run(world.start(), THREE[0])
    assert (world.dns(NAME), world.dns(other)) == (THREE[1:], (FOREIGN,))
    assert len(world.held()) == 1
    assert world.status.released == (GONE,)


def test_name_in_a_different_zone_at_the_new_location_is_unmanaged() -> None:
    world = world_at("b", left_at("a"), capabilities=MARKED)
    world.zones = ("www.example.org", "example.org")
    world.markers["www.example.org"] = OURS
    world.publish(NAME, FOREIGN)
    run(world.start())
    assert world.dns(NAME) == (FOREIGN,)


def test_location_change_at_runtime_makes_existing_records_unmanaged() -> None:
    world = world_at("a", StoredState(), capabilities=MARKED).start()
    run(world)
    world.markers.clear()
    world.publish(NAME, FOREIGN)
    (before,) = world.settings.providers
    world.feed(SettingsChanged(replace(world.settings, providers=(replace(before, place="b"),))))
    run(world)
    assert (world.dns(NAME), world.markers) == ((FOREIGN,), {"example.org": world.token})
    assert len(world.held()) == 1
    assert not world.state.checkpoint.owned.keys() & {RRsetKey(NAME, "A")}


def test_dry_run_shows_the_held_adoption_and_stores_nothing() -> None:
    state = left_at("a")
    world = world_at("b", state, capabilities=MARKED, dry_run=True)
    world.publish(NAME, FOREIGN)
    run(world.start(lease=False))
    assert len(world.held()) == 1
    assert (world.state, world.markers) == (state, {})


def test_a_new_state_directory_finds_released_names_by_the_marker() -> None:
    old = world_at("a", StoredState(), NAME, GONE, capabilities=MARKED).start()
    run(old)
    world = world_at("a", StoredState(), capabilities=MARKED)
    world.markers, world.listed, world.records = old.markers, old.listed, old.records
    world.start(lease=False).feed(LeaseChanged(world.lease(term=1, nonce="n2")))
    run(world)
    assert (world.status.released, world.dns(GONE)) == ((GONE,), THREE)
    assert world.command("release", GONE).ok
    assert world.status.released == ()
    again = world_at("a", world.state, capabilities=MARKED)
    again.markers, again.records = world.markers, world.records
    again.listed = {"example.org": (NAME, GONE)}
    again.start(lease=False).feed(LeaseChanged(again.lease(term=2, nonce="n3")))
    run(again)
    assert (again.status.released, again.dns(GONE)) == ((), THREE)


def test_listing_in_the_marker_does_not_make_a_configured_name_owned() -> None:
    old = world_at("a", StoredState(), capabilities=MARKED).start()
    run(old)
    world = world_at("a", StoredState(), capabilities=MARKED)
    world.markers, world.listed = old.markers, {"example.org": (NAME, "www.example.com")}
    world.publish(NAME, FOREIGN)
    world.start(lease=False).feed(LeaseChanged(world.lease(term=1, nonce="n2")))
    run(world)
    assert (world.dns(NAME), world.status.released) == ((FOREIGN,), ())
