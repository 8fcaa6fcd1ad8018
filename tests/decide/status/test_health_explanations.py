"""The explanations of a load balancer that has no healthy address."""

from dnslb.model.checks.check_failure_reason import Reason
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"


def start_sim() -> ControllerSim:
    return ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()


def health_explanation(sim: ControllerSim) -> str:
    return sim.status.loadbalancers[WWW].sentence


def test_normal_start_reports_what_it_waits_for() -> None:
    sim = start_sim()
    assert health_explanation(sim) == "there are no health check results yet, so DNS is unchanged"
    sim.vote_all("up")
    assert health_explanation(sim) == (
        "waiting 3 s for the addresses to stay up (up-after); DNS is unchanged"
    )


def test_name_without_records_is_not_reported_as_keeping_them() -> None:
    sim = start_sim()
    sim.vote_all("down")
    sim.wait(5)
    assert health_explanation(sim) == "0 of 2 addresses healthy, so no record is created"


def test_inconclusive_check_gives_its_current_cause() -> None:
    sim = start_sim()
    for cause in ("no such file", "permission denied"):
        for agent in sim.settings.agents:
            sim.vote(agent, {}, reasons={0: Reason("not-checked", cause)})
        endpoint_view, _ = sim.status.loadbalancers[WWW].endpoints
        assert (
            endpoint_view.reason
            == f"health is unknown, because the check was inconclusive: {cause}"
        )
    assert health_explanation(sim) == "the health of both addresses is unknown, so DNS is unchanged"


def test_failure_reason_with_parentheses_is_not_nested_in_more() -> None:
    sim = start_sim()
    for agent in sim.settings.agents:
        sim.vote(agent, "down", reasons={0: Reason("status", " (requested /)", 500)})
    endpoint_view, _ = sim.status.loadbalancers[WWW].endpoints
    assert endpoint_view.reason == "3 of 3 agents report down: HTTP 500 (requested /)"


def test_last_address_that_stays_despite_an_override_is_explained() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A))).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.command("force-down", IP_A).ok
    assert health_explanation(sim) == (
        "the only address is forced down; it stays in DNS as a last resort (when-all-down = keep)"
    )
