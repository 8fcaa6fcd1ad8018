"""A team that sets a bad path does not use up the withdrawal limit of other names."""

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.name_tables import (
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

pytestmark = pytest.mark.slow

NAMES = [f"app{i}.{DOMAIN}" for i in range(5)]
IP_A, IP_B, IP_C, IP_D = ADDRESSES = tuple(f"192.0.2.{i}" for i in (1, 2, 3, 4))
OTHER_NAME, OTHER_IP_1, OTHER_IP_2 = "www.example.org", "198.51.100.1", "198.51.100.2"
THREE_DOWN_VOTES = dict.fromkeys((IP_A, IP_B, IP_C), "down")


def declare_path_and_vote(sim, path, votes):
    for name in NAMES:
        sim.feed(
            EndpointsDiscovered(
                stored_declarations(name, make_declaration(FRA_SOURCE, *ADDRESSES, path=path))
            )
        )
    sim.vote_all(votes)
    sim.wait(5)


def start_sim(path="", policy=None, **options):
    tables = (make_name_table(policy=policy),)
    sim = ControllerSim(
        settings(make_balancer(OTHER_NAME, OTHER_IP_1, OTHER_IP_2), name_tables=tables, **options)
    ).start()
    declare_path_and_vote(sim, path, "up")
    return sim


@pytest.mark.parametrize(("old_path", "new_path"), [("", "/typo"), ("/ok", "/typo"), ("/ok", "")])
def test_other_name_fails_over_after_a_bad_path(old_path, new_path):
    sim = start_sim(old_path)
    declare_path_and_vote(sim, new_path, THREE_DOWN_VOTES)
    sim.vote_all({OTHER_IP_1: "down"})
    assert (sim.dns(OTHER_NAME), sim.dns(NAMES[-1]), sim.held_ids()) == ((OTHER_IP_2,), (IP_D,), [])


def test_new_leader_knows_that_the_path_changed():
    old_sim = start_sim("/ok")
    declare_path_and_vote(old_sim, "/typo", "unknown")
    sim = ControllerSim(old_sim.settings, records=old_sim.records, state=old_sim.state).start()
    sim.vote_all({**THREE_DOWN_VOTES, IP_D: "up", OTHER_IP_1: "up", OTHER_IP_2: "up"})
    sim.vote_all({OTHER_IP_1: "down"})
    assert (sim.dns(OTHER_NAME), sim.dns(NAMES[-1]), sim.held_ids()) == ((OTHER_IP_2,), (IP_D,), [])


@pytest.mark.parametrize("should_restart", [False, True])
def test_failures_count_again_once_the_path_has_passed(should_restart):
    sim = start_sim()
    declare_path_and_vote(sim, "/ok", "up")
    if should_restart:
        sim = ControllerSim(sim.settings, records=sim.records, state=sim.state).start()
    sim.vote_all({**THREE_DOWN_VOTES, IP_D: "up", OTHER_IP_1: "up", OTHER_IP_2: "up"})
    assert sum(len(sim.dns(name)) for name in NAMES) == 20 - 11


def test_limit_of_the_name_still_holds_without_using_the_total():
    sim = start_sim(policy=Policy(max_withdraw=0.5), guard=GuardSettings(0.25))
    declare_path_and_vote(sim, "/typo", THREE_DOWN_VOTES)
    sim.vote_all({OTHER_IP_1: "down"})
    sim.wait(100)
    assert (sim.dns(OTHER_NAME), sim.dns(NAMES[0]), len(sim.held_ids())) == (
        (OTHER_IP_2,),
        (IP_C, IP_D),
        5,
    )
    assert sim.command("approve", *sim.held_ids()).ok
    sim.wait(2)
    assert sim.dns(NAMES[0]) == (IP_D,)


def test_total_limit_of_zero_still_holds():
    sim = start_sim(guard=GuardSettings(0.0))
    declare_path_and_vote(sim, "/typo", THREE_DOWN_VOTES)
    assert sim.dns(NAMES[0]) == ADDRESSES
