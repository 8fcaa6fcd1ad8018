"""Flap damping: the cooldown, its upper limit and its decay."""

import pytest

from dnslb.decide.health.damping import (
    FAILURE_RETENTION_S,
    FLAP_WINDOW_S,
    UP_AFTER_S_MAX,
    FlapDamper,
)
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.current_time import Now
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.health.flapping_patterns import PATTERNS_BY_NAME, count_dns_changes

IMMEDIATE_RECOVERY_POLICY = Policy(returns_at_once=True)
START_TIME = Now(1000.0, 1000.0, 1_700_000_000.0)


def damper_after_flaps(policy: Policy, flap_count: int) -> tuple[FlapDamper, Now]:
    """Return a healthy address that then flapped ``flap_count`` times as fast as it could."""
    damper, now = FlapDamper(), START_TIME
    damper.set_state("up", now)
    damper.settle(policy, True, now)
    for _ in range(flap_count):
        now = now.advanced_by(1)
        damper.set_state("down", now)
        damper.settle(policy, True, now)
        now = now.advanced_by(1)
        damper.set_state("up", now)
        if (deadline := damper.settle(policy, False, now)) is not None:
            now = now.advanced_by(deadline - now.mono)
            assert damper.settle(policy, False, now) is None
    return damper, now


@pytest.mark.parametrize("up_after_s", [0.5, 3.0, 60.0, 200.0])
def test_recovery_delay_is_capped_and_halves_after_ten_stable_minutes(up_after_s: float) -> None:
    """However often it flapped: ten quiet minutes halve the wait, from the ceiling as well."""
    policy = Policy(up_after_s=up_after_s)
    damper, now = damper_after_flaps(policy, 40)
    assert damper.up_after_s(policy, now.mono) == UP_AFTER_S_MAX
    halved_delay_s = damper.up_after_s(policy, now.mono + FLAP_WINDOW_S)
    assert UP_AFTER_S_MAX / 2 <= halved_delay_s < UP_AFTER_S_MAX or halved_delay_s == up_after_s
    assert damper.up_after_s(policy, now.mono + 20 * FLAP_WINDOW_S) == up_after_s


@pytest.mark.parametrize("up_after_s", [0.0, 300.0, 3600.0])
def test_delay_cap_does_not_shorten_a_longer_configured_up_after(up_after_s: float) -> None:
    policy = Policy(up_after_s=up_after_s)
    damper, now = damper_after_flaps(policy, 40)
    assert damper.up_after_s(policy, now.mono) == up_after_s


def test_first_publication_is_not_counted_as_a_flap() -> None:
    policy = Policy()
    damper, now = damper_after_flaps(policy, 1)
    assert damper.flap_count(now.mono) == 0
    damper.set_state("down", now.advanced_by(1))
    damper.settle(policy, True, now.advanced_by(1))
    assert damper.flap_count(now.mono + 1) == 1


@pytest.mark.parametrize("leader_is_first", [True, False])
def test_a_follower_counts_a_flap_once(leader_is_first: bool) -> None:
    """The leader's stored state may arrive before or after the follower sees the failure itself."""
    policy = Policy()
    leader, now = damper_after_flaps(policy, 1)
    follower, _ = damper_after_flaps(policy, 1)
    now = now.advanced_by(1)
    for damper in (leader, follower)[: 1 if leader_is_first else 2]:
        damper.set_state("down", now)
        damper.settle(policy, True, now)
    stored_flaps = leader.to_flap_history(now.mono)
    assert stored_flaps is not None
    now = now.advanced_by(0.1)
    follower.restore(stored_flaps, 0.1, now.mono)
    follower.set_state("down", now)
    follower.settle(policy, True, now)
    assert follower.flap_count(now.mono) == leader.flap_count(now.mono) == 1
    assert follower.first_failure_mono == leader.first_failure_mono == START_TIME.mono + 1


def test_transitions_between_unknown_and_up_are_not_flaps() -> None:
    policy = Policy()
    damper, now = damper_after_flaps(policy, 1)
    for state in ("unknown", "up") * 20:
        now = now.advanced_by(1)
        damper.set_state(state, now)
        damper.settle(policy, True, now)
    assert damper.flap_count(now.mono) == 0


def test_published_address_counts_as_healthy_without_recovery_delay() -> None:
    damper = FlapDamper()
    damper.set_state("up", START_TIME)
    assert damper.settle(Policy(), True, START_TIME) is None
    assert damper.damped_state == "healthy"


def test_status_shows_when_the_recovery_delay_of_an_address_ends() -> None:
    name, address = "www.example.org", "192.0.2.1"
    sim = ControllerSim(
        settings(make_balancer(name, address, "192.0.2.2", up_after_s=20.0))
    ).start()
    sim.vote_all("up")
    sim.wait(30)
    sim.vote_all({address: "down"})
    sim.vote_all("up")
    recovered_wall = sim.now.wall
    sim.wait(10)
    endpoint_view = sim.status.loadbalancers[name].endpoints[0]
    assert (endpoint_view.verdict.state, endpoint_view.counts_as, endpoint_view.settles_wall) == (
        "up",
        "dead",
        recovered_wall + 20,
    )
    sim.wait(11)
    endpoint_view = sim.status.loadbalancers[name].endpoints[0]
    assert (endpoint_view.counts_as, endpoint_view.settles_wall) == ("living", None)


def recovery_delays(
    policy: Policy,
    uptime_s: float,
    failure_count: int,
    *,
    is_overridden: bool = False,
    should_restart: bool = False,
) -> list[float]:
    """Return the delay after each failure, if the address stays healthy for these durations.

    With ``should_restart``, dnslb restarts after each recovery.
    """
    damper, now, delays = FlapDamper(), START_TIME, []
    damper.set_state("up", now)
    damper.settle(policy, True, now)
    for _ in range(failure_count):
        now = now.advanced_by(uptime_s)
        damper.set_state("down", now, is_overridden=is_overridden)
        damper.settle(policy, True, now)
        now = now.advanced_by(2)
        damper.set_state("up", now)
        deadline = damper.settle(policy, False, now)
        delays.append(0.0 if deadline is None else deadline - now.mono)
        now = now.advanced_by(delays[-1])
        damper.settle(policy, False, now)
        if should_restart:
            stored_flaps, damper = damper.to_flap_history(now.mono), FlapDamper()
            assert stored_flaps is not None
            now = now.advanced_by(1)
            damper.restore(stored_flaps, 1, now.mono)
            damper.set_state("up", now)
            damper.settle(policy, True, now)
    return delays


@pytest.mark.parametrize("should_restart", [False, True])
def test_stable_endpoint_recovers_immediately_and_flapping_one_is_delayed(
    should_restart: bool,
) -> None:
    assert recovery_delays(IMMEDIATE_RECOVERY_POLICY, 7200, 4, should_restart=should_restart) == [
        0,
        0,
        0,
        0,
    ]
    assert recovery_delays(
        IMMEDIATE_RECOVERY_POLICY, 360, 7, should_restart=should_restart
    ) == pytest.approx([0, 0.5, 1, 2, 3, 3, 3])
    assert recovery_delays(
        IMMEDIATE_RECOVERY_POLICY, 20, 5, should_restart=should_restart
    ) == pytest.approx([0, 6, 12, 24, 48])


def test_explicit_up_after_applies_from_the_first_recovery() -> None:
    assert recovery_delays(Policy(), 20, 4) == pytest.approx([3, 6, 12, 24])
    assert recovery_delays(Policy(), 360, 3) == pytest.approx([3, 6, 12])
    assert recovery_delays(Policy(up_after_s=0.0), 20, 4) == [0] * 4


def test_failure_under_an_override_is_not_counted_as_a_flap() -> None:
    assert recovery_delays(IMMEDIATE_RECOVERY_POLICY, 20, 9, is_overridden=True) == [0] * 9
    assert recovery_delays(Policy(), 20, 9, is_overridden=True) == pytest.approx([3] * 9)


@pytest.mark.slow
def test_restarting_a_drained_server_is_not_counted_as_a_flap() -> None:
    name, address = "www.example.org", "192.0.2.1"
    sim = ControllerSim(settings(make_balancer(name, address, "192.0.2.2"))).start()
    sim.vote_all("up")
    sim.wait(4)
    for clears_first in (False, True) * 4:
        assert sim.command("drain", address).ok
        sim.vote_all({address: "down"})
        if clears_first:
            assert sim.command("clear", address).ok
        sim.wait(5)
        sim.vote_all("up")
        if not clears_first:
            assert sim.command("clear", address).ok
        assert sim.dns(name) == (address, "192.0.2.2")
        sim.wait(20)
    assert not any(endpoint.flap_count for endpoint in sim.status.loadbalancers[name].endpoints)


def test_failure_during_the_recovery_delay_keeps_the_flap_count_from_decaying() -> None:
    damper, now = damper_after_flaps(IMMEDIATE_RECOVERY_POLICY, 3)
    damper.set_state("down", now.advanced_by(1))
    damper.settle(IMMEDIATE_RECOVERY_POLICY, True, now.advanced_by(1))
    flap_count = damper.flap_count(now.mono + 1)
    for _ in range(1000):
        now = now.advanced_by(2)
        damper.set_state("up", now)
        assert damper.settle(IMMEDIATE_RECOVERY_POLICY, False, now) is not None
        damper.set_state("down", now.advanced_by(1))
        damper.settle(IMMEDIATE_RECOVERY_POLICY, False, now.advanced_by(1))
    assert damper.flap_count(now.mono + 1) == flap_count


@pytest.mark.parametrize("leader_is_first", [True, False])
def test_follower_counts_a_failure_once(leader_is_first: bool) -> None:
    leader, follower, now = FlapDamper(), FlapDamper(), START_TIME
    for damper in (leader, follower):
        damper.set_state("up", now)
        damper.settle(IMMEDIATE_RECOVERY_POLICY, True, now)
    for failure_count in range(1, 5):
        now = now.advanced_by(400)
        for damper in (leader, follower)[: 1 if leader_is_first else 2]:
            damper.set_state("down", now)
            damper.settle(IMMEDIATE_RECOVERY_POLICY, True, now)
        if (stored_flaps := leader.to_flap_history(now.mono)) is not None:
            follower.restore(stored_flaps, 0.1, now.mono + 0.1)
        now = now.advanced_by(0.1)
        follower.set_state("down", now)
        follower.settle(IMMEDIATE_RECOVERY_POLICY, True, now)
        assert (
            follower.recent_failure_count(now.mono)
            == leader.recent_failure_count(now.mono)
            == failure_count
        )
        now = now.advanced_by(2)
        for damper in (leader, follower):
            damper.set_state("up", now)
            damper.settle(IMMEDIATE_RECOVERY_POLICY, True, now)
    assert follower.recent_failure_count(now.mono + FAILURE_RETENTION_S) == 0


@pytest.mark.slow
def test_flapping_patterns_cause_at_most_130_dns_changes() -> None:
    """0.2.0 changed it 197 times."""
    assert sum(map(count_dns_changes, PATTERNS_BY_NAME.values())) <= 130
