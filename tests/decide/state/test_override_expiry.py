"""Overrides expire correctly on machines whose wall clock is wrong (`safety.md` 5.6)."""

from __future__ import annotations

import pytest

from dnslb.decide.events_and_actions import StateLoaded
from dnslb.model.operator_commands import Override
from tests.decide.world import World, balancer, settings

WWW = "www.example.org"
A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
HOUR_S, YEAR_S = 3600.0, 365 * 86400.0


def started(*endpoints: str) -> World:
    lb = balancer(WWW, *(endpoints or (A, B)), max_withdraw=0.5)
    world = World(settings(lb)).start()
    world.vote_all("up")
    world.wait(5)
    return world


def set_clock(world: World, seconds: float) -> None:
    world.now = world.now._replace(wall=world.now.wall + seconds)


def booted(before: World, *, after_s: float, ahead_s: float = 0.0) -> World:
    """Restart after ``after_s`` seconds of downtime, with a clock that is wrong by ``ahead_s``."""
    now = before.now._replace(wall=before.now.wall + after_s + ahead_s)
    world = World(before.settings, state=before.state, records=dict(before.records), now=now)
    world.start().vote_all("up")
    return world


@pytest.mark.parametrize("ahead_s", [2 * HOUR_S, 10 * YEAR_S])
def test_override_does_not_expire_early_if_the_clock_is_ahead_after_boot(
    ahead_s: float,
) -> None:
    """Rule 5.6 of `safety.md`."""
    before = started()
    assert before.command("drain", A, expires_wall=before.now.wall + HOUR_S).ok
    world = booted(before, after_s=60, ahead_s=ahead_s)
    world.wait(30)
    set_clock(world, -ahead_s)
    world.wait(HOUR_S - 200)
    assert world.dns(WWW) == (B,)
    world.wait(200)
    assert world.dns(WWW) == (A, B)


def test_pause_does_not_expire_early_if_the_clock_is_ahead_after_boot() -> None:
    before = started()
    assert before.command("pause", expires_wall=before.now.wall + HOUR_S).ok
    world = booted(before, after_s=60, ahead_s=2 * HOUR_S)
    world.wait(30)
    set_clock(world, -2 * HOUR_S)
    world.vote_all({A: "down"})
    world.wait(120)
    assert world.dns(WWW) == (A, B)
    world.wait(HOUR_S)
    assert world.dns(WWW) == (B,)


def test_override_that_expired_during_downtime_is_lifted_a_minute_after_startup() -> None:
    before = started()
    assert before.command("drain", A, expires_wall=before.now.wall + HOUR_S).ok
    world = booted(before, after_s=2 * HOUR_S)
    world.wait(50)
    assert world.dns(WWW) == (B,)
    world.wait(11)
    assert world.dns(WWW) == (A, B)


def test_override_stays_active_until_a_clock_that_is_behind_is_corrected() -> None:
    """Without a battery, a boot starts in 1970. What expired meanwhile is lifted a minute later."""
    before = started()
    assert before.command("drain", A, expires_wall=before.now.wall + HOUR_S).ok
    world = booted(before, after_s=2 * HOUR_S, ahead_s=-50 * YEAR_S)
    world.wait(600)
    assert world.dns(WWW) == (B,)
    set_clock(world, 50 * YEAR_S)
    world.wait(50)
    assert world.dns(WWW) == (B,)
    world.wait(20)
    assert world.dns(WWW) == (A, B)


def test_override_created_while_the_clock_was_behind_keeps_its_duration() -> None:
    before = started()
    world = booted(before, after_s=60, ahead_s=-8 * HOUR_S)
    world.wait(10)
    assert world.command("drain", A, expires_wall=world.now.wall + HOUR_S).ok
    world.wait(60)
    set_clock(world, 8 * HOUR_S)
    world.wait(HOUR_S - 120)
    assert world.dns(WWW) == (B,)
    world.wait(70)
    assert world.dns(WWW) == (A, B)


def test_temporary_forward_clock_jump_expires_no_override() -> None:
    world = started()
    assert world.command("drain", A, expires_wall=world.now.wall + HOUR_S).ok
    world.wait(600)
    set_clock(world, 5 * HOUR_S)
    world.wait(600)
    assert world.dns(WWW) == (B,)
    set_clock(world, -5 * HOUR_S)
    world.wait(600)
    assert world.dns(WWW) == (B,)
    assert [kind for kind, _ in world.log].count("clock") == 2


def test_override_from_another_member_expires_on_time_despite_delay_or_skew() -> None:
    """It reaches a member that was down late, and one whose clock is wrong at a wrong time."""
    for skew_s, lasts_s in ((0.0, HOUR_S - 600), (-8 * HOUR_S, HOUR_S)):
        world = started()
        given = world.now.wall - 600 + skew_s
        endpoint = world.settings.loadbalancers[0].endpoints[0]
        order = Override(WWW, endpoint.id, "drain", "disk", "kim", given, given + HOUR_S)
        operator = world.state.operator
        world.state = type(world.state)(
            type(operator)(overrides={order.key: order}), world.state.checkpoint
        )
        world.feed(StateLoaded(world.state, 0.0))
        world.wait(lasts_s - 10)
        assert world.dns(WWW) == (B,)
        world.wait(20)
        assert world.dns(WWW) == (A, B)


def test_an_approval_given_while_the_clock_was_ahead_does_not_count_hours_later() -> None:
    world = started(A, B, C, D)
    world.vote_all({A: "down", B: "down", C: "down"})
    world.wait(1)
    [held] = world.held()
    assert world.command("pause").ok
    set_clock(world, 2 * HOUR_S)
    assert world.command("approve", held).ok
    set_clock(world, -2 * HOUR_S)
    world.wait(2 * HOUR_S + 60)
    assert world.command("resume").ok
    world.wait(5)
    assert len(world.dns(WWW)) == 2
    assert world.held() == [held]
