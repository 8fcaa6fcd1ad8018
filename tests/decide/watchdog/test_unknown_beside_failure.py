"""A failed address that stays in DNS, because the health of the others is unknown, pages."""

import pytest

from dnslb.model.views.status import StatusAlert
from tests.decide.controller_sim import ControllerSim
from tests.decide.dual_stack import (
    NAME,
    OTHER_V4,
    PRIMARY,
    PRIMARY_V4,
    critical_kinds,
    healthy_sim,
    settings_of,
    with_interval,
)

pytestmark = pytest.mark.slow

IPV4_ONLY = (PRIMARY_V4, OTHER_V4)
VOTES = {PRIMARY_V4: "down", OTHER_V4: "unknown"}


def restarted(old: ControllerSim) -> ControllerSim:
    sim = ControllerSim(old.settings, records=old.records, state=old.state, now=old.now).start()
    sim.vote_all(VOTES)
    return sim


def assert_pages_after(sim: ControllerSim, delay_s: float) -> StatusAlert:
    sim.wait(delay_s - 1)
    assert critical_kinds(sim) == set()
    sim.wait(2)
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "failover-blocked")
    return alert


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("down_after_s", [0, 100])
def test_later_failure_neither_stops_nor_extends_the_timer(down_after_s: int, restarts: bool):
    sim = healthy_sim(settings_of(IPV4_ONLY, down_after_s=down_after_s))
    sim.vote_all("unknown")
    sim.wait(20)
    sim.vote_all(VOTES)
    sim.wait(20)
    if restarts:
        sim = restarted(sim)
    alert = assert_pages_after(sim, 20)
    assert alert.sentence.startswith(f"{PRIMARY_V4} is down but not withdrawn from {NAME}")
    assert f"{OTHER_V4} cannot take over (health is unknown" in alert.sentence
    sim.vote_all("up")
    assert critical_kinds(sim) == set()


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(("down_after_s", "limit_s"), [(0, 60), (70, 100)])
def test_timer_that_starts_with_a_failure_outlasts_down_after(
    down_after_s: int, limit_s: int, restarts: bool
):
    sim = healthy_sim(settings_of(IPV4_ONLY, down_after_s=down_after_s))
    sim.vote_all({OTHER_V4: "unknown"})
    sim.vote_all(VOTES)
    sim.wait(limit_s - 20)
    if restarts:
        sim = restarted(sim)
    alert = assert_pages_after(sim, 20)
    assert alert.facts.failed == (PRIMARY_V4,)


def test_withdrawn_failure_is_not_named_beside_unknown_ipv4():
    sim = healthy_sim(settings_of((*PRIMARY, OTHER_V4)))
    sim.vote_all({PRIMARY_V4: "down"})
    sim.vote_all(VOTES)
    assert f"a failure of {OTHER_V4} would go unnoticed" in assert_pages_after(sim, 60).sentence


def test_failure_that_regains_its_majority_does_not_retract_the_page():
    sim = healthy_sim(settings_of(IPV4_ONLY, down_after_s=100))
    sim.vote_all({PRIMARY_V4: "down"})
    sim.vote_all("unknown")
    assert_pages_after(sim, 60)
    sim.vote_all(VOTES)
    assert critical_kinds(sim) == {"failover-blocked"}


def rarely_checked_sim(**policy: object) -> ControllerSim:
    return healthy_sim(with_interval(settings_of(IPV4_ONLY, **policy), 100))


def test_unknown_health_without_a_failure_waits_for_three_checks():
    sim = rarely_checked_sim()
    sim.vote_all("unknown")
    assert_pages_after(sim, 300)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("unknown_s", "down_after_s", "limit_s"), [(0, 0, 60), (0, 70, 100), (100, 0, 30)]
)
def test_failure_does_not_wait_for_three_checks(
    unknown_s: int, down_after_s: int, limit_s: int, restarts: bool
):
    sim = rarely_checked_sim(down_after_s=down_after_s)
    sim.vote_all("unknown")
    sim.wait(unknown_s)
    sim.vote_all(VOTES)
    sim.wait(limit_s - 20)
    if restarts:
        sim = restarted(sim)
    assert_pages_after(sim, 20)
    sim.vote_all("unknown")
    assert critical_kinds(sim) == {"failover-blocked"}


def test_withdrawn_failure_does_not_shorten_the_wait_for_three_checks():
    sim = rarely_checked_sim()
    sim.vote_all({PRIMARY_V4: "down"})
    sim.vote_all(VOTES)
    assert_pages_after(sim, 300)
