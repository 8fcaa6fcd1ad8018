"""The drain or force-down of an address also covers names that get the address later."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.operator_commands import CommandKind, Override, SetOverrides
from dnslb.model.state.stored_state import StoredState
from tests.decide.controller_sim import ControllerSim, balancer, settings

ONE, TWO, THREE = "192.0.2.1", "192.0.2.2", "192.0.2.3"
A, B, C = (balancer(f"{name}.example.org", ONE, TWO) for name in "abc")


def run(sim: ControllerSim, *down: str) -> ControllerSim:
    sim.vote_all({one: "down" if one in down else "up" for one in (ONE, TWO, THREE)})
    sim.wait(10)
    return sim


def start_sim(*lbs: LoadBalancer, state: StoredState | None = None) -> ControllerSim:
    return run(ControllerSim(settings(*lbs), state=state or StoredState()).start())


def reload(sim: ControllerSim, *lbs: LoadBalancer) -> ControllerSim:
    sim.settings = settings(*lbs)
    sim.feed(SettingsChanged(sim.settings))
    return run(sim)


@pytest.mark.parametrize("kind", ["drain", "force-down"])
def test_later_name_never_publishes_the_address_until_clear(kind: CommandKind) -> None:
    sim = start_sim(A)
    assert sim.command(kind, TWO).ok
    run(sim).applied.clear()
    reload(sim, A, B)
    assert sim.dns(B.name) == (ONE,)
    assert len(sim.applied) == 1
    assert sim.command("clear", TWO).ok
    assert run(sim).dns(A.name) == sim.dns(B.name) == (ONE, TWO)
    assert not sim.state.operator.overrides
    assert reload(sim, A, B, C).dns(C.name) == (ONE, TWO)


def test_existing_name_that_gets_the_address_is_covered() -> None:
    sim = start_sim(A, balancer(B.name, ONE))
    sim.command("drain", TWO)
    assert reload(sim, A, B).dns(B.name) == (ONE,)


def test_name_added_during_downtime_is_covered_even_if_it_replaces_the_first() -> None:
    sim = start_sim(A)
    sim.command("drain", TWO)
    state = from_bytes(to_bytes(SavedState(sim.state)), "the file").state
    new_sim = ControllerSim(settings(B), state=state, now=sim.now).start(lease=False)
    new_sim.feed(LeaseChanged(new_sim.lease(term=1)))
    assert run(new_sim).dns(B.name) == (ONE,)


@pytest.mark.parametrize(("subject", "lb"), [(TWO, A.name), (f"tcp://{TWO}:80", None)])
def test_drain_of_one_name_or_one_check_does_not_spread(subject: str, lb: str | None) -> None:
    sim = start_sim(A)
    assert sim.command("drain", subject, lb=lb).ok
    assert reload(sim, A, B).dns(B.name) == (ONE, TWO)


def test_override_of_an_earlier_release_does_not_spread() -> None:
    old_override = Override(A.name, A.endpoints[1].id, "drain", "test", "kim", 1_700_000_000.0)
    sim = start_sim(A, B, state=StoredState().apply(SetOverrides((old_override,))))
    assert (sim.dns(A.name), sim.dns(B.name)) == ((ONE,), (ONE, TWO))


def test_only_later_names_have_the_drained_address_as_a_last_resort() -> None:
    sim = start_sim(A)
    sim.command("drain", TWO)
    run(reload(sim, A, B, balancer(C.name, TWO)), ONE)
    assert TWO not in sim.dns(A.name)
    assert sim.dns(B.name) == sim.dns(C.name) == (TWO,)
    assert run(run(run(sim))).dns(B.name) == (ONE,)


def test_force_down_has_no_last_resort() -> None:
    sim = start_sim(A)
    sim.command("force-down", TWO)
    assert TWO not in run(reload(sim, A, B), ONE).dns(B.name)


@pytest.mark.parametrize("kind", ["clear", "force-up"])
@pytest.mark.parametrize(("freed", "other"), [(A, B), (B, A)])
def test_command_for_one_name_sticks_and_the_drain_still_spreads(
    kind: CommandKind, freed: LoadBalancer, other: LoadBalancer
) -> None:
    sim = start_sim(A)
    sim.command("drain", TWO)
    assert reload(sim, A, B).command(kind, TWO, lb=freed.name).ok
    reload(sim, A, B, C)
    assert [sim.dns(lb.name) for lb in (freed, other, C)] == [(ONE, TWO), (ONE,), (ONE,)]


def test_drain_stops_spreading_once_no_name_has_the_address() -> None:
    sim = start_sim(A)
    sim.command("drain", TWO)
    without = balancer(A.name, ONE)
    reload(sim, without)
    assert reload(sim, without, B).dns(B.name) == (ONE, TWO)


def test_configuration_error_does_not_stop_the_spreading() -> None:
    sim = start_sim(A)
    sim.command("drain", TWO)
    reload(sim, replace(A, endpoints=(), fault="invalid endpoint"))
    assert reload(sim, A, B).dns(B.name) == (ONE,)


def test_newer_force_up_stops_the_drain_left_in_a_removed_name() -> None:
    sim = start_sim(A, B)
    sim.command("drain", TWO)
    assert reload(sim, B).command("force-up", TWO).ok
    assert reload(sim, B, C).dns(C.name) == (ONE, TWO)


def test_inherited_drain_expires_with_the_original() -> None:
    sim = start_sim(A)
    sim.command("drain", TWO, expires_wall=sim.now.wall + 100)
    assert reload(sim, A, B).dns(B.name) == (ONE,)
    sim.wait(100)
    assert sim.dns(B.name) == (ONE, TWO)
    assert not sim.state.operator.overrides
