"""Overrides expire correctly on machines whose wall clock is wrong (`leadership.md` 5.6)."""

import pytest

from dnslb.decide.events_and_actions import StateLoaded
from dnslb.model.operator_commands import Override
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.state_changes import set_overrides

pytestmark = pytest.mark.slow

WWW = "www.example.org"
A, B, IP_C, IP_D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
HOUR_S, YEAR_S = 3600.0, 365 * 86400.0


def start_sim(*endpoints: str) -> ControllerSim:
    lb = make_balancer(WWW, *(endpoints or (A, B)), max_withdraw=0.5)
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def shift_wall_clock(sim: ControllerSim, offset_s: float) -> None:
    sim.now = sim.now._replace(wall=sim.now.wall + offset_s)


def reboot(old_sim: ControllerSim, *, downtime_s: float, ahead_s: float = 0.0) -> ControllerSim:
    """Restart after ``downtime_s``, with a clock that is wrong by ``ahead_s``."""
    now = old_sim.now._replace(wall=old_sim.now.wall + downtime_s + ahead_s)
    sim = ControllerSim(
        old_sim.settings, state=old_sim.state, records=dict(old_sim.records), now=now
    )
    sim.start().vote_all("up")
    return sim


@pytest.mark.parametrize("ahead_s", [2 * HOUR_S, 10 * YEAR_S])
def test_override_does_not_expire_early_if_the_clock_is_ahead_after_boot(
    ahead_s: float,
) -> None:
    """Rule 5.6 of `leadership.md`."""
    old_sim = start_sim()
    assert old_sim.command("drain", A, expires_wall=old_sim.now.wall + HOUR_S).ok
    sim = reboot(old_sim, downtime_s=60, ahead_s=ahead_s)
    sim.wait(30)
    shift_wall_clock(sim, -ahead_s)
    sim.wait(HOUR_S - 200)
    assert sim.dns(WWW) == (B,)
    sim.wait(200)
    assert sim.dns(WWW) == (A, B)


def test_pause_does_not_expire_early_if_the_clock_is_ahead_after_boot() -> None:
    old_sim = start_sim()
    assert old_sim.command("pause", expires_wall=old_sim.now.wall + HOUR_S).ok
    sim = reboot(old_sim, downtime_s=60, ahead_s=2 * HOUR_S)
    sim.wait(30)
    shift_wall_clock(sim, -2 * HOUR_S)
    sim.vote_all({A: "down"})
    sim.wait(120)
    assert sim.dns(WWW) == (A, B)
    sim.wait(HOUR_S)
    assert sim.dns(WWW) == (B,)


def test_override_that_expired_during_downtime_is_lifted_a_minute_after_startup() -> None:
    old_sim = start_sim()
    assert old_sim.command("drain", A, expires_wall=old_sim.now.wall + HOUR_S).ok
    sim = reboot(old_sim, downtime_s=2 * HOUR_S)
    sim.wait(50)
    assert sim.dns(WWW) == (B,)
    sim.wait(11)
    assert sim.dns(WWW) == (A, B)


def test_override_stays_active_until_a_clock_that_is_behind_is_corrected() -> None:
    """Without a battery, a boot starts in 1970. What expired meanwhile is lifted a minute later."""
    old_sim = start_sim()
    assert old_sim.command("drain", A, expires_wall=old_sim.now.wall + HOUR_S).ok
    sim = reboot(old_sim, downtime_s=2 * HOUR_S, ahead_s=-50 * YEAR_S)
    sim.wait(600)
    assert sim.dns(WWW) == (B,)
    shift_wall_clock(sim, 50 * YEAR_S)
    sim.wait(50)
    assert sim.dns(WWW) == (B,)
    sim.wait(20)
    assert sim.dns(WWW) == (A, B)


def test_override_created_while_the_clock_was_behind_keeps_its_duration() -> None:
    old_sim = start_sim()
    sim = reboot(old_sim, downtime_s=60, ahead_s=-8 * HOUR_S)
    sim.wait(10)
    assert sim.command("drain", A, expires_wall=sim.now.wall + HOUR_S).ok
    sim.wait(60)
    shift_wall_clock(sim, 8 * HOUR_S)
    sim.wait(HOUR_S - 120)
    assert sim.dns(WWW) == (B,)
    sim.wait(70)
    assert sim.dns(WWW) == (A, B)


def test_temporary_forward_clock_jump_expires_no_override() -> None:
    sim = start_sim()
    assert sim.command("drain", A, expires_wall=sim.now.wall + HOUR_S).ok
    sim.wait(600)
    shift_wall_clock(sim, 5 * HOUR_S)
    sim.wait(600)
    assert sim.dns(WWW) == (B,)
    shift_wall_clock(sim, -5 * HOUR_S)
    sim.wait(600)
    assert sim.dns(WWW) == (B,)
    assert [kind for kind, _ in sim.log].count("clock") == 2


def test_override_from_another_member_expires_on_time_despite_delay_or_skew() -> None:
    """It reaches a member that was down late, and one whose clock is wrong at a wrong time."""
    for skew_s, remaining_s in ((0.0, HOUR_S - 600), (-8 * HOUR_S, HOUR_S)):
        sim = start_sim()
        created_wall = sim.now.wall - 600 + skew_s
        endpoint = sim.settings.loadbalancers[0].endpoints[0]
        override = Override(
            WWW, endpoint.id, "drain", "disk", "kim", created_wall, created_wall + HOUR_S
        )
        sim.state = sim.state.apply(set_overrides(override))
        sim.feed(StateLoaded(sim.state, 0.0))
        sim.wait(remaining_s - 10)
        assert sim.dns(WWW) == (B,)
        sim.wait(20)
        assert sim.dns(WWW) == (A, B)


def test_an_approval_given_while_the_clock_was_ahead_does_not_count_hours_later() -> None:
    sim = start_sim(A, B, IP_C, IP_D)
    sim.vote_all({A: "down", B: "down", IP_C: "down"})
    sim.wait(1)
    [held_id] = sim.held_ids()
    assert sim.command("pause").ok
    shift_wall_clock(sim, 2 * HOUR_S)
    assert sim.command("approve", held_id).ok
    shift_wall_clock(sim, -2 * HOUR_S)
    sim.wait(2 * HOUR_S + 60)
    assert sim.command("resume").ok
    sim.wait(5)
    assert len(sim.dns(WWW)) == 2
    assert sim.held_ids() == [held_id]
