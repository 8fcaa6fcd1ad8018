"""Older leaders see each override as copies per name, and their changes take precedence."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace

import pytest

from dnslb.compat.address_override_encoding import OverrideCopy
from dnslb.model.operator_commands import ClearOverrides, SetOverrides
from tests.decide.controller_sim import ControllerSim, make_balancer
from tests.decide.overrides.harness import (
    API,
    IP_1,
    IP_2,
    IP_3,
    WWW,
    reload,
    restart,
    restart_after_older_leader,
    start,
    with_sites,
)

LATER = "later.example.org"
WWW_LB, API_LB, LATER_LB = (make_balancer(name, IP_1, IP_2) for name in (WWW, API, LATER))
CHECK = f"tcp://{IP_2}:80"
Restart = Callable[..., ControllerSim]
with_and_without_records = pytest.mark.parametrize("upgrade", [restart, restart_after_older_leader])


@pytest.fixture
def sim() -> ControllerSim:
    drained_sim = start(WWW_LB, API_LB)
    assert drained_sim.command("drain", IP_2).ok
    return drained_sim


def test_copies_have_the_fields_by_which_older_leaders_extend_them(sim: ControllerSim) -> None:
    copies = reload(sim, WWW_LB, API_LB, LATER_LB).state.operator.overrides.values()
    assert [
        (c.key, c.address, c.covered, c.decided_for, c.is_for_later_name, c.match)
        for c in map(OverrideCopy.of, copies)
    ] == [
        ((API, CHECK), IP_2, (API, LATER, WWW), ("",), False, "check"),
        ((WWW, CHECK), IP_2, (), ("",), False, "check"),
        ((LATER, CHECK), IP_2, (), ("",), True, "check"),
    ]


@pytest.mark.slow
@with_and_without_records
def test_clear_of_one_copy_holds_and_later_names_still_inherit(
    sim: ControllerSim, upgrade: Restart
) -> None:
    sim.state = sim.state.apply(ClearOverrides(((WWW, CHECK),)))
    sim = upgrade(sim, WWW_LB, API_LB, LATER_LB)
    assert [sim.dns(name) for name in (WWW, API, LATER)] == [(IP_1, IP_2), (IP_1,), (IP_1,)]
    assert len(sim.state.overrides) == 1


@pytest.mark.slow
@with_and_without_records
def test_clear_of_all_copies_ends_the_command(sim: ControllerSim, upgrade: Restart) -> None:
    sim.state = sim.state.apply(ClearOverrides(tuple(sim.state.operator.overrides)))
    sim = upgrade(sim, WWW_LB, API_LB, LATER_LB)
    assert sim.dns(WWW) == sim.dns(LATER) == (IP_1, IP_2)
    assert not sim.state.overrides


@with_and_without_records
def test_replaced_copy_takes_precedence(sim: ControllerSim, upgrade: Restart) -> None:
    force_up = OverrideCopy(WWW, CHECK, "force-up", "test", "eve", sim.now.wall + 1, None)
    sim.state = sim.state.apply(SetOverrides((force_up.simplified(),)))
    sim = upgrade(sim, WWW_LB, API_LB)
    assert (sim.dns(WWW), sim.dns(API)) == ((IP_1, IP_2), (IP_1,))


@with_and_without_records
def test_former_address_outlasts_an_older_leaders_clear_of_the_site(upgrade: Restart) -> None:
    relabelled_lb = with_sites(WWW, {IP_1: "ams", IP_2: "fra-1"})
    sim = start(with_sites(WWW, {IP_1: "ams", IP_2: "fra"}))
    sim.command("drain", "site:fra")
    sim.state = reload(sim, relabelled_lb).state.apply(ClearOverrides((("", "site:fra"),)))
    sim = upgrade(sim, relabelled_lb)
    assert (sim.dns(WWW), list(sim.state.operator.overrides)) == ((IP_1,), [(WWW, IP_2)])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(25))
def test_random_overrides_are_stable_and_survive_the_loss_of_their_records(seed: int) -> None:
    rng = random.Random(seed)

    def random_lbs() -> list:
        names = [WWW, *rng.sample([API, LATER], rng.randint(0, 2))]
        addresses = ([IP_1, *rng.sample([IP_2, IP_3], rng.randint(0, 2))] for _ in names)
        sites = ({a: rng.choice(["ams", "fra"]) for a in group} for group in addresses)
        return list(map(with_sites, names, sites))

    lbs = random_lbs()
    sim = start(*lbs)
    for _ in range(10):
        if rng.random() < 0.35:
            lbs = random_lbs()
            reload(sim, *lbs)
            continue
        kind = rng.choice(["drain", "force-down", "force-up", "clear"])
        subject = rng.choice([IP_2, IP_2, IP_3, CHECK, "site:fra"])
        sim.command(kind, subject, lb=rng.choice([None, None, WWW, API]))
        sim.wait(1)
    state = sim.state
    restarted = restart(sim, *lbs).state
    assert (restarted.operator, restarted.facts.overrides) == (
        state.operator,
        state.overrides,
    )
    in_effect = sim.status.operator.overrides
    rebuilt = restart_after_older_leader(sim, *lbs).status.operator.overrides
    assert {key: replace(rebuilt[key], match=o.match) for key, o in in_effect.items()} == in_effect
