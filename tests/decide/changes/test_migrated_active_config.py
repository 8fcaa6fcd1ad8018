"""An upgrade that changes the checks' ids holds no failover (rule 3.5 of `leadership.md`).

The voters never agree in these tests, as when one of them is down or not upgraded yet.
"""

from dataclasses import replace

import pytest
from msgspec import structs

from tests.decide.changes.active_config_setup import (
    IP_A,
    IP_B,
    IP_C,
    IP_D,
    WWW,
    endpoint_at,
    sim_with_active_config,
    start_next_leader,
    www_lb,
)
from tests.decide.controller_sim import ControllerSim

OLD_PRIORITIES = {IP_A: 0, IP_B: 0, IP_C: 1}


def lb_with(priority_by_address: dict[str, int], path: str):
    """Return the load balancer; another ``path`` stands for another release's check ids."""
    return www_lb(*(endpoint_at(a, p, path) for a, p in priority_by_address.items()))


def migrated(sim: ControllerSim) -> ControllerSim:
    config = sim.state.active_config
    config = replace(config, migrated_names=frozenset(config.by_name))
    sim.state = structs.replace(sim.state, active_config=config)
    return sim


@pytest.fixture
def old_sim() -> ControllerSim:
    return migrated(sim_with_active_config(lb_with(OLD_PRIORITIES, "old")))


def assert_fails_over_and_back(sim: ControllerSim) -> None:
    for votes, addresses in (
        ({IP_A: "down"}, (IP_B,)),
        ({IP_B: "down"}, (IP_C,)),
        ({IP_A: "up", IP_B: "up"}, (IP_A, IP_B)),
    ):
        sim.vote_all(votes)
        sim.wait(120)
        assert sim.dns(WWW) == addresses


@pytest.mark.slow
@pytest.mark.parametrize("path", ["old", "new"])
def test_same_addresses_become_active_without_an_alert(old_sim: ControllerSim, path: str) -> None:
    sim = start_next_leader(old_sim, lb_with(OLD_PRIORITIES, path), digest=path)
    assert sim.alert_kinds() == []
    assert (sim.state.active_config.digest, sim.state.active_config.migrated_names) == (path, set())
    assert_fails_over_and_back(sim)


def test_other_checks_are_held_again_after_the_upgrade(old_sim: ControllerSim) -> None:
    sim = start_next_leader(old_sim, lb_with(OLD_PRIORITIES, "new"))
    sim = start_next_leader(sim, lb_with(OLD_PRIORITIES, "mistyped"), digest="mistyped")
    sim.vote_all({IP_A: "down"})
    sim.wait(10)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert "held-configuration" in sim.alert_kinds()


def test_added_address_is_held_while_the_others_fail_over(old_sim: ControllerSim) -> None:
    sim = start_next_leader(old_sim, lb_with({**OLD_PRIORITIES, IP_D: 0}, "new"))
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert "held-configuration" in sim.alert_kinds()
    sim.vote_all({IP_A: "down"})
    sim.wait(10)
    assert sim.dns(WWW) == (IP_B,)


@pytest.mark.parametrize(
    "priorities",
    [{IP_A: 0, IP_C: 1}, {IP_A: 0, IP_D: 0, IP_C: 1}, {IP_A: 0, IP_B: 1, IP_C: 1}],
    ids=["removed", "replaced", "demoted"],
)
def test_other_addresses_or_priorities_are_held(old_sim: ControllerSim, priorities) -> None:
    sim = start_next_leader(old_sim, lb_with(priorities, "new"))
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert "held-configuration" in sim.alert_kinds()


@pytest.mark.slow
def test_address_with_several_priorities_fails_over() -> None:
    def lb(path: str):
        extra_check = endpoint_at(IP_A, 1, f"{path}-standby")
        return www_lb(*lb_with(OLD_PRIORITIES, path).endpoints, extra_check)

    sim = start_next_leader(migrated(sim_with_active_config(lb("old"))), lb("new"))
    assert sim.alert_kinds() == []
    assert_fails_over_and_back(sim)


@pytest.mark.slow
def test_name_with_an_added_standby_fails_over_and_back(old_sim: ControllerSim) -> None:
    sim = start_next_leader(old_sim, lb_with({**OLD_PRIORITIES, IP_D: 2}, "new"))
    assert sim.state.active_config.migrated_names == {WWW}
    assert_fails_over_and_back(sim)
