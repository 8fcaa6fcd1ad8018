"""Unverified HTTPS only adds to the check of a website that HTTP serves."""

import pytest

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.balancers.auto_checks.detected import AutoCheck, StoredAutoCheck
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import UNKNOWN, UP, Report
from tests.decide.auto_check_servers import (
    REDIRECT_MESSAGE,
    REFUSED_MESSAGE,
    UNTRUSTED,
    WWW,
    report_responses,
)
from tests.decide.state.detection_setup import (
    BOTH,
    HTTP,
    HTTPS,
    ONLY_HTTP,
    A,
    B,
    respond,
    start,
    warnings,
)

pytestmark = pytest.mark.slow

PAGE = f"{UNTRUSTED}200"
WITH_PANEL = (PAGE, "200")
BROKEN = (PAGE, "502")
REDIRECTING = (PAGE, REDIRECT_MESSAGE)
UNVERIFIED_HTTPS = HTTPS._replace(unverified="own-name")
HTTP_AND_HTTPS = HTTP._replace(unverified="own-name")


def checked_protocols(sim):
    return {m.protocol for m in sim.status.monitors.monitors if m.kind == "website"}


@pytest.fixture(params=["installed later", "present at first", "after a port check", "took over"])
def sim(request):
    """A name that is checked over HTTP and unverified HTTPS, by each of the ways to get there."""
    stored = {
        "after a port check": StoredAutoCheck(AutoCheck("tcp", 443), (A, B)),
        "took over": StoredAutoCheck(UNVERIFIED_HTTPS, (A, B), usual_statuses=()),
    }
    sim = start(stored.get(request.param))
    if request.param == "installed later":
        assert respond(sim, ONLY_HTTP, seconds=60) == HTTP
    assert respond(sim, WITH_PANEL, seconds=35) == HTTP_AND_HTTPS
    return sim


@pytest.mark.parametrize("failed", [BROKEN, (f"{UNTRUSTED}502", "200"), ONLY_HTTP])
def test_failure_over_either_protocol_withdraws_the_server(sim, failed):
    assert respond(sim, failed, WITH_PANEL, 60) == HTTP_AND_HTTPS
    assert sim.dns(WWW) == (B,)
    respond(sim, WITH_PANEL, seconds=60)
    assert sim.dns(WWW) == (A, B)


@pytest.mark.parametrize("http", ["502", REFUSED_MESSAGE])
def test_panel_does_not_end_an_outage_of_all_servers(sim, http):
    assert respond(sim, (PAGE, http), seconds=120) == HTTP_AND_HTTPS
    assert sim.status.loadbalancers[WWW].state == "down"


def test_warning_says_how_to_check_only_http(sim):
    [warning] = warnings(sim)
    assert "without verifying the certificate" in warning.sentence
    assert "http://ADDRESS/" in warning.next


def test_learn_does_not_return_a_broken_server(sim):
    respond(sim, BROKEN, WITH_PANEL, 10)
    assert sim.command("learn", WWW).ok
    for _ in range(30):
        report_responses(sim, {A: BROKEN, B: WITH_PANEL})
        assert sim.dns(WWW) == (B,)
        sim.wait(2, keep_fresh=False)


@pytest.mark.parametrize(
    ("responses", "learned"), [(ONLY_HTTP, HTTP), ((PAGE, REFUSED_MESSAGE), UNVERIFIED_HTTPS)]
)
def test_closed_port_needs_learn_and_the_alert_says_so(responses, learned):
    sim = start()
    respond(sim, WITH_PANEL)
    assert respond(sim, responses, seconds=60) == HTTP_AND_HTTPS
    [warning] = warnings(sim)
    assert f"dnslbctl learn {WWW}" in warning.next
    assert sim.command("learn", WWW).ok
    assert respond(sim, responses, seconds=40) == learned


def test_panel_that_appears_during_an_outage_does_not_end_it():
    sim = start()
    respond(sim, ONLY_HTTP)
    assert respond(sim, BROKEN, seconds=120).protocol == "http"
    assert sim.status.loadbalancers[WWW].state == "down"


def test_failed_server_without_a_panel_can_return():
    sim = start()
    respond(sim, ONLY_HTTP)
    respond(sim, ONLY_HTTP, (REFUSED_MESSAGE, "502"), 10)
    assert respond(sim, WITH_PANEL, (REFUSED_MESSAGE, "502"), 60) == HTTP
    respond(sim, WITH_PANEL, ONLY_HTTP, 60)
    assert sim.dns(WWW) == (A, B)


def test_application_that_the_panel_hides_is_withdrawn_after_the_upgrade():
    sim = start(StoredAutoCheck(UNVERIFIED_HTTPS, (A, B), usual_statuses=()))
    assert respond(sim, BROKEN, WITH_PANEL, 45) == HTTP_AND_HTTPS
    assert sim.dns(WWW) == (B,)


def test_first_http_pass_is_noticed_although_no_reason_changes():
    sim = start(StoredAutoCheck(UNVERIFIED_HTTPS, (A, B), usual_statuses=()))
    monitors = sim.status.monitors
    protocols = [monitor.protocol for monitor in monitors.monitors]
    notice = Reason("untrusted", status=200)
    notices = {index: notice for index, protocol in enumerate(protocols) if protocol == "https"}
    for http_vote in (UNKNOWN, UNKNOWN, *[UP] * 8):
        votes = bytes(http_vote if protocol == "http" else UP for protocol in protocols)
        for agent in sim.settings.agents:
            report = Report(agent, monitors, votes, sim.now.mono, sim.now.wall, reasons=notices)
            sim.feed(ReportArrived(report))
        sim.wait(5, keep_fresh=False)
    assert sim.state.auto_checks[WWW].check == HTTP_AND_HTTPS


def test_outage_at_the_first_start_does_not_leave_the_check_on_the_panel():
    sim = start()
    assert respond(sim, BROKEN) == UNVERIFIED_HTTPS
    assert respond(sim, WITH_PANEL, seconds=35) == HTTP_AND_HTTPS


@pytest.mark.parametrize("http", [REFUSED_MESSAGE, "404", REDIRECT_MESSAGE])
def test_http_is_not_added_while_a_server_does_not_serve_the_page(http):
    sim = start(StoredAutoCheck(UNVERIFIED_HTTPS, (A, B), usual_statuses=()))
    assert respond(sim, WITH_PANEL, (PAGE, http), 120) == UNVERIFIED_HTTPS
    assert sim.dns(WWW) == (A, B)


def test_brief_listener_on_port_80_is_not_added():
    sim = start(StoredAutoCheck(UNVERIFIED_HTTPS, (A, B), usual_statuses=()))
    for _ in range(3):
        respond(sim, WITH_PANEL, seconds=20)
        assert respond(sim, (PAGE, REFUSED_MESSAGE), seconds=5) == UNVERIFIED_HTTPS


def test_http_that_redirects_to_https_is_no_longer_requested():
    sim = start()
    assert respond(sim, REDIRECTING) == UNVERIFIED_HTTPS
    assert checked_protocols(sim) == {"https"}


@pytest.mark.parametrize("before", [ONLY_HTTP, WITH_PANEL])
def test_website_that_starts_to_redirect_moves_to_unverified_https(before):
    sim = start()
    respond(sim, before)
    assert respond(sim, REDIRECTING, seconds=100) == UNVERIFIED_HTTPS
    assert checked_protocols(sim) == {"https"}
    assert sim.dns(WWW) == (A, B)


def test_brief_redirect_to_the_panel_does_not_end_the_http_check():
    sim = start()
    respond(sim, WITH_PANEL, seconds=200)
    assert respond(sim, REDIRECTING, seconds=100) == HTTP_AND_HTTPS


def test_trusted_certificates_move_the_check_to_https(sim):
    assert respond(sim, BOTH) == HTTPS
