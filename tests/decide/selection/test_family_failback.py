"""With manual failback, a machine that serves one family needs no approval for a missing one."""

from dataclasses import replace

import pytest

from dnslb.decide.guard.withdrawal_guard import failback_id
from tests.decide.controller_sim import settings
from tests.decide.dual_stack import (
    NAME,
    PRIMARY,
    PRIMARY_V4,
    PRIMARY_V6,
    STANDBY,
    STANDBY_V4,
    STANDBY_V6,
    healthy_sim,
    published,
    settings_of,
)


@pytest.mark.parametrize("order", [STANDBY, STANDBY[::-1]])
def test_only_machine_that_recovers_returns_in_both_families(order):
    sim = healthy_sim(settings_of(PRIMARY, STANDBY, failback="manual"))
    for machine in (PRIMARY, STANDBY):
        sim.vote_all(dict.fromkeys(machine, "down"))
        sim.wait(5)
    for address in order:
        sim.vote_all({address: "up"})
        sim.wait(3)
    assert (published(sim), sim.held_ids()) == (STANDBY, [])


@pytest.mark.parametrize(("address", "standby"), [(PRIMARY_V4, ()), (PRIMARY_V6, STANDBY)])
def test_deleted_record_returns_without_approval(address, standby):
    sim = healthy_sim(settings_of(PRIMARY, standby, failback="manual", when_all_down="none"))
    sim.vote_all({address: "down"})
    sim.wait(20)
    assert address not in published(sim)
    sim.vote_all("up")
    assert (published(sim), sim.held_ids()) == (PRIMARY, [])


@pytest.mark.parametrize("is_named", [False, True])
def test_machine_that_does_not_serve_still_needs_approval(is_named):
    lb = settings_of(PRIMARY + STANDBY, failback="manual").by_name[NAME]
    names = dict.fromkeys(PRIMARY, "web1") | dict.fromkeys(STANDBY, "web2") if is_named else {}
    sim = healthy_sim(settings(replace(lb, server_names=tuple(names.items()))))
    sim.vote_all(dict.fromkeys((*PRIMARY, STANDBY_V6), "down"))
    sim.wait(20)
    sim.vote_all("up")
    assert published(sim) == (STANDBY if is_named else (STANDBY_V4,))


def test_approval_of_ipv4_is_enough_to_return_from_a_standby_without_ipv6():
    sim = healthy_sim(settings_of(PRIMARY, [STANDBY_V4], failback="manual"))
    sim.vote_all(dict.fromkeys(PRIMARY, "down"))
    sim.vote_all("up")
    assert "own approval" not in sim.command("approve", failback_id(NAME, PRIMARY_V4)).sentence
    assert published(sim) == PRIMARY
