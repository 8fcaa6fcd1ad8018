"""A name whose detection waits for the request budget has not failed, and gets time to finish."""

from dataclasses import replace

import pytest

from dnslb.cli.zones.plan import is_settled
from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.dns.records import RRsetKey
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from tests.decide.auto_check_servers import REFUSED_MESSAGE, WWW, report_responses
from tests.decide.controller_sim import ControllerSim, settings

A, B = "192.0.2.1", "192.0.2.2"


def first_start(**options) -> ControllerSim:
    checks = checks_before_detection([template_endpoint(WWW, a, **options) for a in (A, B)])
    lb = LoadBalancer(WWW, checks.checks, visits=checks)
    return ControllerSim(settings(lb), records={RRsetKey(WWW, "A"): (60, (A, B))}).start()


def report_without_https(sim, seconds, http_vote=UNKNOWN, http_reason=None) -> None:
    """Report every second that port 443 is closed and port 80 is open."""
    monitors = sim.status.monitors
    votes, reasons = bytearray([UP] * len(monitors)), {}
    for index, monitor in enumerate(monitors.monitors):
        if monitor.port == 443:
            votes[index], reasons[index] = DOWN, Reason("refused")
        elif monitor.protocol == "http":
            votes[index] = http_vote
            reasons |= {index: http_reason} if http_reason else {}
    for _ in range(seconds):
        for agent in sim.settings.agents:
            report = Report(agent, monitors, bytes(votes), sim.now.mono, sim.now.wall, reasons)
            sim.feed(ReportArrived(report))
        sim.wait(1, keep_fresh=False)


def report_unanswered_pages(sim, seconds) -> None:
    """Report every second that all checks pass, except B's page checks, which have yet to end."""
    monitors = sim.status.monitors
    votes = bytes(UNKNOWN if m.host == B and m.protocol != "tcp" else UP for m in monitors.monitors)
    for _ in range(seconds):
        for agent in sim.settings.agents:
            sim.feed(ReportArrived(Report(agent, monitors, votes, sim.now.mono, sim.now.wall)))
        sim.wait(1, keep_fresh=False)


def critical_alerts(sim):
    return [alert for alert in sim.status.attention if alert.severity == "critical"]


@pytest.mark.slow
def test_website_that_returns_403_over_http_raises_no_critical_alert():
    sim = first_start()
    for _ in range(90):
        report_without_https(sim, 1)
        assert not critical_alerts(sim)
    for _ in range(3):
        report_responses(sim, dict.fromkeys((A, B), (REFUSED_MESSAGE, "403")))
        assert not critical_alerts(sim)
        sim.wait(1, keep_fresh=False)
    assert sim.status.loadbalancers[WWW].state == "healthy"


@pytest.mark.slow
@pytest.mark.parametrize("status", ["200", "403", "404"])
def test_response_that_detection_will_accept_is_no_failure(status):
    # With infrequent checks, detection waits for 30 s if only some servers have HTTPS.
    sim = first_start(interval_s=20.0)
    for _ in range(35):
        report_responses(sim, {A: (status, status), B: (REFUSED_MESSAGE, status)})
        assert not sim.status.loadbalancers[WWW].failing_since
        assert not critical_alerts(sim)
        sim.wait(1, keep_fresh=False)
    assert sim.status.loadbalancers[WWW].state == "healthy"


@pytest.mark.slow
def test_detection_without_results_pages_after_two_minutes():
    sim = first_start()
    report_without_https(sim, 118)
    assert not critical_alerts(sim)
    report_without_https(sim, 4)
    (alert,) = critical_alerts(sim)
    assert (alert.kind, "are down" in alert.sentence) == ("failover-blocked", False)


@pytest.mark.slow
def test_restarts_that_keep_interrupting_detection_page_although_one_server_is_up():
    sim = first_start()
    for _ in range(4):
        report_unanswered_pages(sim, 27)
        assert not critical_alerts(sim)
        sim = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()
    report_unanswered_pages(sim, 20)
    (alert,) = critical_alerts(sim)
    assert alert.sentence.startswith(f"{WWW} cannot fail over, and a failure of {B} would go")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("http_vote", "http_reason", "deadline_s"),
    [(DOWN, Reason("status", status=502), 30), (UNKNOWN, Reason("not-checked", "a ban"), 60)],
)
def test_results_that_allow_no_detection_keep_their_deadline(http_vote, http_reason, deadline_s):
    sim = first_start()
    report_without_https(sim, deadline_s - 2, http_vote, http_reason)
    assert not critical_alerts(sim)
    report_without_https(sim, 4, http_vote, http_reason)
    assert [alert.kind for alert in critical_alerts(sim)] == ["failover-blocked"]


@pytest.mark.slow
def test_detected_name_gets_no_extra_time_after_a_restart():
    old = first_start()
    for _ in range(3):
        report_without_https(old, 1, UP)
    sim = ControllerSim(old.settings, records=old.records, state=old.state, now=old.now).start()
    report_without_https(sim, 62)
    assert [alert.kind for alert in critical_alerts(sim)] == ["failover-blocked"]


def test_plan_waits_for_the_http_result():
    sim = first_start()
    report_without_https(sim, 5)
    assert not is_settled(sim.status)
    report_without_https(sim, 1, DOWN, Reason("status", status=502))
    assert is_settled(sim.status)


def test_plan_waits_until_the_detected_check_is_stored():
    sim = first_start()
    report_without_https(sim, 1)
    before_detection = sim.status.loadbalancers[WWW].config
    for _ in range(5):
        report_responses(sim, dict.fromkeys((A, B), (REFUSED_MESSAGE, "200")))
        sim.wait(1, keep_fresh=False)
    assert is_settled(sim.status)
    view = replace(sim.status.loadbalancers[WWW], config=before_detection)
    assert not is_settled(replace(sim.status, loadbalancers={WWW: view}))
