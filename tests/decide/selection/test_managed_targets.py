"""A CNAME stays with a target that dnslb fails over to a standby (`votes.md` 4.18)."""

import pytest

from dnslb.model.balancers.loadbalancer import EndpointSpec, cname_endpoint
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import critical_kinds, endpoints_of

WWW = "www.example.org"
POOL, SORRY = "pool.example.org.", "sorry.example.net."
PRIMARY, STANDBY = "192.0.2.1", "192.0.2.2"


def start(*targets: str, pool_name: str = "pool.example.org", **policy: object) -> ControllerSim:
    pool = make_balancer(pool_name, *endpoints_of([PRIMARY], [STANDBY]), ttl=120)
    endpoints = (
        cname_endpoint(WWW, EndpointSpec(Monitor("tcp", target, 80), target, priority), target)
        for priority, target in enumerate(targets)
    )
    www = make_balancer(WWW, *endpoints, record="CNAME", **policy)
    sim = ControllerSim(settings(pool, www)).start()
    sim.vote_all("up")
    sim.wait(20)
    return sim


def target_after(sim: ControllerSim, votes: dict[str, str], wait_s: float) -> str:
    sim.vote_all(votes)
    sim.wait(wait_s)
    (target,) = sim.dns(WWW, "CNAME")
    return target


@pytest.mark.slow
@pytest.mark.parametrize("pool_name", ["pool.example.org", "*.example.org"])
@pytest.mark.parametrize("targets", [[POOL], [POOL, SORRY]])
def test_failover_of_the_target_neither_switches_nor_pages(targets, pool_name) -> None:
    sim = start(*targets, pool_name=pool_name)
    assert target_after(sim, {POOL: "down"}, 10) == POOL  # Its own check is the first to fail.
    assert target_after(sim, {PRIMARY: "down"}, 125) == POOL
    assert critical_kinds(sim) == set()
    assert sim.status.loadbalancers[WWW].endpoints[0].reason.startswith("fails, but counts as up")
    assert target_after(sim, {POOL: "up"}, 60) == POOL


@pytest.mark.slow
@pytest.mark.parametrize("down_after_s", [0.0, 60.0])
def test_failure_that_outlasts_the_ttl_counts(down_after_s: float) -> None:
    sim = start(POOL, SORRY, down_after_s=down_after_s)
    assert target_after(sim, {POOL: "down", PRIMARY: "down"}, 130) == POOL
    assert target_after(sim, {}, 10) == SORRY


@pytest.mark.slow
def test_restart_keeps_the_wait() -> None:
    old_sim = start(POOL, SORRY)
    target_after(old_sim, {POOL: "down", PRIMARY: "down"}, 20)
    sim = ControllerSim(
        old_sim.settings, records=old_sim.records, state=old_sim.state, now=old_sim.now
    ).start()
    votes = {POOL: "down", PRIMARY: "down", STANDBY: "up", SORRY: "up"}
    assert target_after(sim, votes, 90) == POOL
    assert target_after(sim, {}, 50) == SORRY


def test_failure_of_the_standby_ends_the_wait() -> None:
    sim = start(POOL, SORRY)
    assert target_after(sim, {POOL: "down", PRIMARY: "down"}, 20) == POOL
    assert target_after(sim, {STANDBY: "down"}, 2) == SORRY


def test_failure_without_a_failover_counts_after_30_s() -> None:
    sim = start(POOL, SORRY)
    assert target_after(sim, {POOL: "down"}, 32) == SORRY


@pytest.mark.slow
def test_failed_target_is_not_published_again_during_a_later_failover() -> None:
    sim = start(POOL, SORRY)
    target_after(sim, {POOL: "down"}, 60)
    assert target_after(sim, {PRIMARY: "down"}, 60) == SORRY
