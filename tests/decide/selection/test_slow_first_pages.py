"""A first page check may wait behind other pages of a slow server, but not of one that hangs."""

import pytest

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, STALE_RESULT, UNKNOWN, UP, Report
from tests.decide.controller_sim import ControllerSim, settings

NAMES = [f"s{number}.example.org" for number in range(8)]


def balancer(name: str) -> LoadBalancer:
    checks = checks_before_detection([template_endpoint(name, "192.0.2.1", interval_s=80.0)])
    return LoadBalancer(name, checks.checks, Policy(), visits=checks)


def report_pages(sim: ControllerSim, names: list[str], failure: Reason | None) -> None:
    monitors = sim.status.monitors
    votes = bytearray(UP if m.protocol == "tcp" else UNKNOWN for m in monitors.monitors)
    reasons = {}
    for index, monitor in enumerate(monitors.monitors):
        if monitor.host_header in names:
            votes[index] = DOWN if failure else UP
            if failure:
                reasons[index] = failure
    for agent in sim.settings.agents:
        report = Report(agent, monitors, bytes(votes), sim.now.mono, sim.now.wall, reasons)
        sim.feed(ReportArrived(report))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failure", "result_count", "overdue_s"),
    [
        pytest.param(Reason("timeout"), 7, 63, id="hangs"),
        pytest.param(None, 3, 70, id="stops responding"),
        pytest.param(Reason("status", status=502), 3, 70, id="returns errors"),
        pytest.param(None, 7, 95, id="never gets to the page"),
    ],
)
def test_wait_is_on_schedule_while_the_server_responds_for_up_to_an_interval(
    failure: Reason | None, result_count: int, overdue_s: int
) -> None:
    sim = ControllerSim(settings(*map(balancer, NAMES))).start()
    for elapsed_s in range(0, overdue_s, 5):
        report_pages(sim, NAMES[: min(1 + elapsed_s // 20, result_count)], failure)
        assert sim.status.loadbalancers[NAMES[-1]].awaits_page_checks
        sim.wait(5, keep_fresh=False)
    sim.wait(1, keep_fresh=False)
    assert not sim.status.loadbalancers[NAMES[-1]].awaits_page_checks


FAILED, OTHER = "192.0.2.1", "192.0.2.2"


def started_with_two_addresses() -> ControllerSim:
    name = NAMES[0]
    checks = checks_before_detection(
        [template_endpoint(name, address, interval_s=2560.0) for address in (FAILED, OTHER)]
    )
    sim = ControllerSim(settings(LoadBalancer(name, checks.checks, Policy(), visits=checks)))
    sim.publish(name, FAILED, OTHER)
    sim.start()
    return sim


def report_one_failure(sim: ControllerSim, duration_s: int, *, is_other_stale=False) -> None:
    """Report `FAILED` as down, and no result for the pages of `OTHER`."""
    monitors = sim.status.monitors
    port_vote = UNKNOWN if is_other_stale else UP
    votes = bytes(
        DOWN if m.host == FAILED else port_vote if m.protocol == "tcp" else UNKNOWN
        for m in monitors.monitors
    )
    reasons = {i: STALE_RESULT for i, vote in enumerate(votes) if is_other_stale and vote != DOWN}
    for _ in range(duration_s // 5):
        for agent in sim.settings.agents:
            report = Report(agent, monitors, votes, sim.now.mono, sim.now.wall, reasons=reasons)
            sim.feed(ReportArrived(report))
        sim.wait(5, keep_fresh=False)


def test_failed_address_does_not_page_while_the_other_pages_are_on_schedule() -> None:
    sim = started_with_two_addresses()
    report_one_failure(sim, 100)
    assert "failover-blocked" not in sim.alert_kinds()


@pytest.mark.slow
def test_page_stays_open_when_the_other_pages_get_back_on_schedule() -> None:
    sim = started_with_two_addresses()
    report_one_failure(sim, 10)
    report_one_failure(sim, 80, is_other_stale=True)
    for _ in range(60):
        assert "failover-blocked" in sim.alert_kinds()
        report_one_failure(sim, 5)
