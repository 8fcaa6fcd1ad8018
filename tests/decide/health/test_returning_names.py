"""A name that is declared again keeps its addresses until all its sources have caught up."""

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.decide.health.returning_names import SOURCE_WAIT_S
from tests.decide.controller_sim import ControllerSim, settings
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

NAME = f"web.{DOMAIN}"
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
STANDBY_SOURCE = f"{AMS_SOURCE}&priority=1"
IN_FRA = make_declaration(FRA_SOURCE, IP_A)
IN_AMS = make_declaration(AMS_SOURCE, IP_B)


def declare(sim, *declarations, votes="up"):
    sim.feed(EndpointsDiscovered(stored_declarations(NAME, *declarations)))
    sim.vote_all(votes)
    sim.wait(4)  # A little longer than up-after.


def start_sim(sources, *declarations):
    sim = ControllerSim(settings(name_tables=(make_name_table(*sources),))).start()
    declare(sim, *declarations)
    return sim


def released_sim(sources=(FRA_SOURCE, AMS_SOURCE), declarations=(IN_FRA, IN_AMS)):
    sim = start_sim(sources, *declarations)
    declare(sim)
    sim.applied_plans.clear()
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("absence", ["brief", "long", "restart"])
def test_address_stays_if_its_source_declares_the_name_a_moment_later(absence):
    sim = released_sim()
    if absence == "long":
        sim.wait(300)
    elif absence == "restart":
        sim = ControllerSim(sim.settings, records=sim.records, state=sim.state).start()
    declare(sim, IN_FRA)
    assert sim.dns(NAME) == (IP_A, IP_B)
    declare(sim, IN_FRA, IN_AMS)
    sim.wait(2 * SOURCE_WAIT_S)
    assert (sim.applied_plans, sim.alert_kinds()) == ([], [])


def test_name_does_not_move_to_a_standby_that_is_declared_first():
    sim = released_sim((FRA_SOURCE, STANDBY_SOURCE))
    declare(sim, IN_AMS)
    assert sim.dns(NAME) == (IP_A,)
    declare(sim, IN_FRA, IN_AMS)
    sim.wait(2 * SOURCE_WAIT_S)
    assert sim.applied_plans == []


def test_address_that_no_source_declares_again_leaves_after_the_wait():
    sim = released_sim()
    declare(sim, IN_FRA)
    sim.wait(SOURCE_WAIT_S - 5)
    assert (sim.dns(NAME), sim.alert_kinds()) == ((IP_A, IP_B), [])
    sim.wait(2)
    assert (sim.dns(NAME), sim.alert_kinds()) == ((IP_A,), [])


def test_wait_ends_once_all_sources_declare_the_name():
    sim = released_sim()
    declare(sim, IN_FRA)
    declare(sim, IN_FRA, make_declaration(AMS_SOURCE, IP_C))
    assert sim.dns(NAME) == (IP_A, IP_C)


def test_declared_address_that_fails_leaves_during_the_wait():
    in_fra = make_declaration(FRA_SOURCE, IP_A, IP_C)
    sim = released_sim(declarations=(in_fra, IN_AMS))
    declare(sim, in_fra, votes={IP_C: "down"})
    assert sim.dns(NAME) == (IP_A, IP_B)


def test_address_that_a_source_removes_from_a_declared_name_does_not_wait():
    sim = start_sim((FRA_SOURCE, AMS_SOURCE), IN_FRA, IN_AMS)
    declare(sim, IN_FRA)
    assert sim.dns(NAME) == (IP_A,)


def test_restart_does_not_delay_the_removal_of_an_address():
    sim = start_sim((FRA_SOURCE, AMS_SOURCE), IN_FRA, IN_AMS)
    sim.command("pause")
    declare(sim, IN_FRA)
    sim = ControllerSim(sim.settings, records=sim.records, state=sim.state).start()
    sim.vote_all("up")
    sim.command("resume")
    sim.wait(2)
    assert sim.dns(NAME) == (IP_A,)
