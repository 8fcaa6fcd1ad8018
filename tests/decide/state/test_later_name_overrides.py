"""The drain or force-down of an address also covers names that get the address later."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.operator_commands import CommandKind, Override, SetOverrides
from dnslb.model.state.stored_state import StoredState
from tests.decide.world import World, balancer, settings

ONE, TWO, THREE = "192.0.2.1", "192.0.2.2", "192.0.2.3"
A, B, C = (balancer(f"{name}.example.org", ONE, TWO) for name in "abc")


def run(world: World, *down: str) -> World:
    world.vote_all({one: "down" if one in down else "up" for one in (ONE, TWO, THREE)})
    world.wait(10)
    return world


def started(*lbs: LoadBalancer, state: StoredState | None = None) -> World:
    return run(World(settings(*lbs), state=state or StoredState()).start())


def reload(world: World, *lbs: LoadBalancer) -> World:
    world.settings = settings(*lbs)
    world.feed(SettingsChanged(world.settings))
    return run(world)


@pytest.mark.parametrize("kind", ["drain", "force-down"])
def test_later_name_never_publishes_the_address_until_clear(kind: CommandKind) -> None:
    world = started(A)
    assert world.command(kind, TWO).ok
    run(world).applied.clear()
    reload(world, A, B)
    assert world.dns(B.name) == (ONE,)
    assert len(world.applied) == 1
    assert world.command("clear", TWO).ok
    assert run(world).dns(A.name) == world.dns(B.name) == (ONE, TWO)
    assert not world.state.operator.overrides
    assert reload(world, A, B, C).dns(C.name) == (ONE, TWO)


def test_existing_name_that_gets_the_address_is_covered() -> None:
    world = started(A, balancer(B.name, ONE))
    world.command("drain", TWO)
    assert reload(world, A, B).dns(B.name) == (ONE,)


def test_name_added_during_downtime_is_covered_even_if_it_replaces_the_first() -> None:
    world = started(A)
    world.command("drain", TWO)
    state = from_bytes(to_bytes(SavedState(world.state)), "the file").state
    again = World(settings(B), state=state, now=world.now).start(lease=False)
    again.feed(LeaseChanged(again.lease(term=1)))
    assert run(again).dns(B.name) == (ONE,)


@pytest.mark.parametrize(("subject", "lb"), [(TWO, A.name), (f"tcp://{TWO}:80", None)])
def test_drain_of_one_name_or_one_check_does_not_spread(subject: str, lb: str | None) -> None:
    world = started(A)
    assert world.command("drain", subject, lb=lb).ok
    assert reload(world, A, B).dns(B.name) == (ONE, TWO)


def test_override_of_an_earlier_release_does_not_spread() -> None:
    old = Override(A.name, A.endpoints[1].id, "drain", "test", "kim", 1_700_000_000.0)
    world = started(A, B, state=StoredState().apply(SetOverrides((old,))))
    assert (world.dns(A.name), world.dns(B.name)) == ((ONE,), (ONE, TWO))


def test_only_later_names_have_the_drained_address_as_a_last_resort() -> None:
    world = started(A)
    world.command("drain", TWO)
    run(reload(world, A, B, balancer(C.name, TWO)), ONE)
    assert TWO not in world.dns(A.name)
    assert world.dns(B.name) == world.dns(C.name) == (TWO,)
    assert run(run(run(world))).dns(B.name) == (ONE,)


def test_force_down_has_no_last_resort() -> None:
    world = started(A)
    world.command("force-down", TWO)
    assert TWO not in run(reload(world, A, B), ONE).dns(B.name)


@pytest.mark.parametrize("kind", ["clear", "force-up"])
@pytest.mark.parametrize(("freed", "other"), [(A, B), (B, A)])
def test_command_for_one_name_sticks_and_the_drain_still_spreads(
    kind: CommandKind, freed: LoadBalancer, other: LoadBalancer
) -> None:
    world = started(A)
    world.command("drain", TWO)
    assert reload(world, A, B).command(kind, TWO, lb=freed.name).ok
    reload(world, A, B, C)
    assert [world.dns(lb.name) for lb in (freed, other, C)] == [(ONE, TWO), (ONE,), (ONE,)]


def test_drain_stops_spreading_once_no_name_has_the_address() -> None:
    world = started(A)
    world.command("drain", TWO)
    without = balancer(A.name, ONE)
    reload(world, without)
    assert reload(world, without, B).dns(B.name) == (ONE, TWO)


def test_configuration_error_does_not_stop_the_spreading() -> None:
    world = started(A)
    world.command("drain", TWO)
    reload(world, replace(A, endpoints=(), fault="invalid endpoint"))
    assert reload(world, A, B).dns(B.name) == (ONE,)


def test_newer_force_up_stops_the_drain_left_in_a_removed_name() -> None:
    world = started(A, B)
    world.command("drain", TWO)
    assert reload(world, B).command("force-up", TWO).ok
    assert reload(world, B, C).dns(C.name) == (ONE, TWO)


def test_inherited_drain_expires_with_the_original() -> None:
    world = started(A)
    world.command("drain", TWO, expires_wall=world.now.wall + 100)
    assert reload(world, A, B).dns(B.name) == (ONE,)
    world.wait(100)
    assert world.dns(B.name) == (ONE, TWO)
    assert not world.state.operator.overrides
