"""Servers that pass an overload back and forth page, and other hangs in turn do not."""

import pytest

from tests.decide.auto_check_servers import WWW, auto_checked_balancer, report_responses
from tests.decide.controller_sim import ControllerSim, settings

A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
HANG = "timed out after 10 s"


def play(*stages: tuple[str, int], servers: tuple[str, ...] = (A, B), response: str = HANG) -> bool:
    """Let each stage's server, if any, fail for that many seconds; return whether that pages."""
    sim = ControllerSim(settings(auto_checked_balancer(*servers))).start()
    for failed, seconds in (("", 30), *stages):
        responses = {a: (response,) * 2 if a == failed else ("200", "200") for a in servers}
        for _ in range(0, seconds, 5):
            report_responses(sim, responses)
            sim.wait(5, keep_fresh=False)
    outages = sim.status.loadbalancers[WWW].repeated_outages
    return outages is not None and outages.fails_in_turn


SWING = ((A, 40), ("", 10), (B, 30), ("", 5), (A, 10))


@pytest.mark.slow
def test_third_hang_of_a_swing_pages_until_ten_minutes_after_the_failures() -> None:
    assert not play(*SWING[:-1])
    assert play(*SWING)
    assert play(*SWING, ("", 500))
    assert not play(*SWING, ("", 600))


@pytest.mark.slow
@pytest.mark.parametrize(
    "stages",
    [
        ((A, 40), ("", 60), (B, 30), ("", 5), (A, 10)),
        ((A, 40), ("", 10), (B, 30), ("", 60), (A, 10)),
        ((A, 10), (B, 10), (A, 10)),
    ],
    ids=["late second", "late third", "too close"],
)
def test_hangs_without_a_takeover_do_not_page(stages) -> None:
    assert not play(*stages)


@pytest.mark.slow
def test_deploy_and_rollback_with_errors_do_not_page() -> None:
    assert not play(*SWING, response="502")


def test_swing_beside_a_stable_server_does_not_page() -> None:
    assert not play(*SWING, servers=(A, B, C))
