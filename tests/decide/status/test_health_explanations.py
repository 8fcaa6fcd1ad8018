"""The explanations of a load balancer that has no healthy address."""

from __future__ import annotations

from dnslb.model.checks.check_failure_reason import Reason
from tests.decide.world import World, balancer, settings

WWW = "www.example.org"
A, B = "192.0.2.1", "192.0.2.2"


def started() -> World:
    return World(settings(balancer(WWW, A, B))).start()


def sentence(world: World) -> str:
    return world.status.loadbalancers[WWW].sentence


def test_normal_start_reports_what_it_waits_for() -> None:
    world = started()
    assert sentence(world) == "there are no health check results yet, so DNS is unchanged"
    world.vote_all("up")
    assert sentence(world) == (
        "waiting 3 s for the addresses to stay up (up-after); DNS is unchanged"
    )


def test_name_without_records_is_not_reported_as_keeping_them() -> None:
    world = started()
    world.vote_all("down")
    world.wait(5)
    assert sentence(world) == "0 of 2 addresses healthy, so no record is created"


def test_inconclusive_check_gives_its_current_cause() -> None:
    world = started()
    for cause in ("no such file", "permission denied"):
        for agent in world.settings.agents:
            world.vote(agent, {}, reasons={0: Reason("not-checked", cause)})
        first, _ = world.status.loadbalancers[WWW].endpoints
        assert first.reason == f"health is unknown, because the check was inconclusive: {cause}"
    assert sentence(world) == "the health of both addresses is unknown, so DNS is unchanged"


def test_failure_reason_with_parentheses_is_not_nested_in_more() -> None:
    world = started()
    for agent in world.settings.agents:
        world.vote(agent, "down", reasons={0: Reason("status", " (requested /)", 500)})
    first, _ = world.status.loadbalancers[WWW].endpoints
    assert first.reason == "3 of 3 agents report down: HTTP 500 (requested /)"


def test_last_address_that_stays_despite_an_override_is_explained() -> None:
    world = World(settings(balancer(WWW, A))).start()
    world.vote_all("up")
    world.wait(5)
    assert world.command("force-down", A).ok
    assert sentence(world) == (
        "the only address is forced down; it stays in DNS as a last resort (when-all-down = keep)"
    )
