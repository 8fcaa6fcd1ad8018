"""A check accepts its redirect once the agents report that the target has moved elsewhere."""

import pytest
from msgspec.structs import replace

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.detected import StoredAutoCheck
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.auto_checks.kinds import accepts_redirect
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.http_options import HttpOptions
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.auto_check_servers import WWW
from tests.decide.controller_sim import ControllerSim, settings
from tests.decide.state.detection_setup import HTTPS, A, B, start

TARGET = "https://example.org"
FAILS = Reason("status", status=502, leads_to=TARGET, redirected_to=f"{TARGET}/")
MOVED = FAILS._replace(cause="moved")
PAGE = Reason("response", status=200)
STOPPED = Reason("refused")
ACCEPTS_REDIRECT = HTTPS._replace(leads_to=TARGET)


def stored(check=HTTPS):
    return StoredAutoCheck(check, (A, B), usual_statuses=())


def report(sim, first, second, *agents):
    """Report the reason of each server's website check; None is a pass. Return the stored row."""
    monitors = sim.status.monitors
    reason_by_host = {A: first, B: second}
    reasons = {
        index: reason
        for index, monitor in enumerate(monitors.monitors)
        if (reason := reason_by_host[monitor.host])
        and (monitor.kind == "website" or reason == STOPPED)
    }
    failed = {index for index, reason in reasons.items() if not reason.is_notice}
    votes = bytes(DOWN if index in failed else UP for index in range(len(monitors)))
    for agent in agents or sim.settings.agents:
        now = sim.now
        sim.feed(ReportArrived(Report(agent, monitors, votes, now.mono, now.wall, reasons=reasons)))
    return sim.state.auto_checks[WWW]


@pytest.mark.parametrize("second", [MOVED, STOPPED])
def test_redirect_is_accepted_and_the_name_still_fails_over(second):
    sim = start(stored())
    assert report(sim, FAILS, FAILS).check == HTTPS
    row = report(sim, MOVED, second)
    assert (row.check, row.generation) == (ACCEPTS_REDIRECT, 1)
    assert all(accepts_redirect(m) for m in sim.status.monitors.monitors if m.kind == "website")
    for _ in range(4):
        report(sim, None, None)
        sim.wait(5, keep_fresh=False)
    assert (sim.status.loadbalancers[WWW].state, sim.dns(WWW)) == ("healthy", (A, B))
    report(sim, None, STOPPED)
    assert sim.dns(WWW) == (A,)


@pytest.mark.parametrize("second", [MOVED, None], ids=["followed", "never hosted"])
def test_agents_stop_following_a_redirect_that_is_already_accepted(second):
    sim = start(stored(ACCEPTS_REDIRECT))
    row = report(sim, MOVED, second)
    assert (row.check, row.generation) == (ACCEPTS_REDIRECT, 1)


@pytest.mark.parametrize(("check", "page"), [(HTTPS, None), (ACCEPTS_REDIRECT, PAGE)])
def test_check_stays_while_a_server_returns_the_page(check, page):
    assert report(start(stored(check)), MOVED, page) == stored(check)


def test_resolver_of_one_agent_does_not_decide():
    sim = start(stored())
    report(sim, FAILS, FAILS)
    assert report(sim, MOVED, MOVED, "a1") == stored()


@pytest.mark.parametrize(
    "options", [{"path": "/health"}, {"expect": (200, 200)}, {"http": HttpOptions(body="Shop")}]
)
def test_configured_response_is_still_required(options):
    checks = checks_before_detection([template_endpoint(WWW, host, **options) for host in (A, B)])
    sim = ControllerSim(settings(LoadBalancer(WWW, checks.checks, visits=checks)))
    sim = ControllerSim(sim.settings, state=replace(sim.state, auto_checks={WWW: stored()})).start()
    assert report(sim, MOVED, MOVED) == stored()
