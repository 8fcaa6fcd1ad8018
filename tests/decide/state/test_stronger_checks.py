"""A stored auto-detected check follows a website that improves, and only ``learn`` relaxes it."""

import pytest

from dnslb.control.client_impact import client_impact
from dnslb.decide import check_detection
from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.balancers.auto_checks.detected import AutoCheck, StoredAutoCheck
from dnslb.model.votes.health import UP, Report
from tests.decide.auto_check_servers import (
    OTHER_NAME,
    REFUSED_MESSAGE,
    UNTRUSTED,
    WWW,
    auto_checked_balancer,
    report_responses,
)
from tests.decide.controller_sim import ControllerSim, settings
from tests.decide.state.detection_setup import (
    BOTH,
    HTTP,
    HTTPS,
    ONLY_HTTP,
    A,
    B,
    only_https,
    respond,
    start,
    warnings,
)

STOPPED = (REFUSED_MESSAGE, REFUSED_MESSAGE)


@pytest.mark.slow
def test_check_moves_to_https_as_soon_as_all_servers_pass_it():
    sim = start()
    assert respond(sim, ONLY_HTTP) == HTTP
    assert respond(sim, BOTH, ONLY_HTTP, 60) == HTTP
    assert respond(sim, BOTH) == HTTPS
    assert sim.dns(WWW) == (A, B)
    respond(sim, ONLY_HTTP, BOTH, 5)
    assert sim.dns(WWW) == (B,)


def test_failed_server_does_not_delay_the_move_to_https_and_stays_withdrawn():
    sim = start()
    respond(sim, ONLY_HTTP)
    respond(sim, ONLY_HTTP, STOPPED, 5)
    assert respond(sim, BOTH, STOPPED, 5) == HTTPS
    assert sim.dns(WWW) == (A,)


@pytest.mark.slow
def test_failure_of_the_server_without_https_does_not_move_the_check_even_after_a_restart():
    sim = start()
    respond(sim, ONLY_HTTP)
    respond(sim, BOTH, ONLY_HTTP)
    sim = ControllerSim(sim.settings, state=sim.state, records=sim.records).start()
    assert respond(sim, BOTH, STOPPED, 60) == HTTP
    respond(sim, BOTH, ONLY_HTTP, 60)
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
def test_move_to_https_keeps_an_accepted_status_and_accepts_no_new_one():
    sim = start()
    respond(sim, (REFUSED_MESSAGE, "404"))
    assert respond(sim, ("404", "404")) == AutoCheck("https", 443, 404)
    sim = start()
    respond(sim, ONLY_HTTP)
    assert respond(sim, ("404", "200"), seconds=60) == HTTP


@pytest.mark.slow
@pytest.mark.parametrize(("lasted_s", "wait_s"), [(0, 30), (120, 120)])
def test_page_is_required_once_it_has_lasted_as_long_as_the_404(lasted_s, wait_s):
    sim = start()
    respond(sim, only_https("404"), seconds=lasted_s)
    assert respond(sim, only_https("200"), seconds=wait_s - 5).status == 404
    assert respond(sim, only_https("200"), seconds=10) == HTTPS
    respond(sim, only_https("404"), only_https("200"), 5)
    assert sim.dns(WWW) == (B,)


@pytest.mark.slow
def test_page_behind_an_accepted_redirect_becomes_required():
    accepts_redirect = HTTPS._replace(leads_to="https://example.org")
    sim = start(StoredAutoCheck(accepts_redirect, (A, B), detected_wall=start().now.wall))
    assert respond(sim, only_https("200"), only_https("301"), 60) == accepts_redirect
    assert respond(sim, only_https("200"), seconds=50) == accepts_redirect
    assert respond(sim, only_https("200"), seconds=20) == HTTPS


@pytest.mark.slow
def test_maintenance_pages_do_not_add_up():
    sim = start()
    respond(sim, only_https("404"), seconds=100)
    for _ in range(3):
        respond(sim, only_https("200"), seconds=70)
        assert respond(sim, only_https("404"), only_https("200"), 5).status == 404
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
def test_failure_pauses_the_wait_for_a_page():
    sim = start()
    respond(sim, only_https("404"))
    respond(sim, only_https("200"), seconds=20)
    assert respond(sim, only_https("200"), only_https("502"), 60).status == 404
    assert respond(sim, only_https("200"), seconds=15) == HTTPS


@pytest.mark.slow
def test_check_of_an_earlier_release_requires_a_page_after_a_day():
    sim = start(StoredAutoCheck(AutoCheck("https", 443, 404), (A, B)))
    assert respond(sim, only_https("200"), seconds=86_360, step_s=40).status == 404
    assert respond(sim, only_https("200"), seconds=80, step_s=40) == HTTPS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("responses", "check"),
    [
        (only_https(f"{UNTRUSTED}200"), HTTPS._replace(unverified="own-name")),
        ((f"{UNTRUSTED}200", "200"), HTTP._replace(unverified="own-name")),
        (only_https(f"{OTHER_NAME}200"), HTTPS._replace(unverified="any")),
        (only_https(f"{UNTRUSTED}404"), AutoCheck("https", 443, 404, unverified="own-name")),
        ((f"{OTHER_NAME}200", "404"), AutoCheck("https", 443, 404, unverified="any")),
    ],
)
def test_application_behind_a_rejected_certificate_is_checked_with_a_warning(responses, check):
    sim = start()
    assert respond(sim, responses) == check
    [warning] = warnings(sim)
    assert f"without verifying the certificate of {A}, {B} (" in warning.sentence
    assert "ca = " in warning.next
    impact = client_impact(sim.status, {"names": 0, "of": []})
    assert impact["sentence"] == "none known: no address in DNS fails a check"
    respond(sim, (f"{responses[0][:-3]}502", responses[1]), responses, 5)
    assert sim.dns(WWW) == (B,)


@pytest.mark.parametrize("status", ["200", "404"])
def test_another_customers_website_on_port_443_is_not_checked(status):
    sim = start()
    assert respond(sim, (f"{OTHER_NAME}{status}", status), seconds=60).protocol == "http"
    assert warnings(sim) == []


@pytest.mark.slow
def test_check_leaves_another_customers_website_once_http_serves_the_name():
    sim = start()
    assert respond(sim, (f"{OTHER_NAME}200", "502")).unverified == "any"
    assert respond(sim, (f"{OTHER_NAME}200", "200"), seconds=40) == HTTP
    assert respond(sim, (f"{OTHER_NAME}200", "200"), seconds=120) == HTTP


@pytest.mark.slow
def test_check_is_verified_once_all_certificates_are_trusted_and_then_for_good():
    sim = start()
    untrusted = only_https(f"{UNTRUSTED}200")
    respond(sim, untrusted)
    assert respond(sim, only_https("200"), untrusted, 60).unverified == "own-name"
    assert respond(sim, only_https("200"), STOPPED, 60).unverified == "own-name"
    assert respond(sim, only_https("200")) == HTTPS
    assert warnings(sim) == []
    assert respond(sim, untrusted, seconds=120) == HTTPS
    assert sim.status.loadbalancers[WWW].state == "down"


def test_one_agent_that_trusts_the_certificate_does_not_make_the_check_verify_it():
    sim = start()
    respond(sim, only_https(f"{UNTRUSTED}200"))
    report_responses(sim, {A: only_https("200"), B: only_https("200")}, "a1")
    assert sim.state.auto_checks[WWW].check.unverified == "own-name"


def test_port_check_of_an_earlier_release_becomes_an_unverified_website_check():
    sim = start(StoredAutoCheck(AutoCheck("tcp", 443), (A, B)))
    assert respond(sim, only_https(f"{UNTRUSTED}200")) == HTTPS._replace(unverified="own-name")


def usual_statuses_for_agents(sim):
    return {m.usual_statuses for m in sim.status.monitors.monitors if m.kind == "website"}


@pytest.mark.slow
@pytest.mark.parametrize("stored", [None, StoredAutoCheck(HTTPS, (A, B))], ids=["new", "upgraded"])
@pytest.mark.parametrize(("status", "usual"), [("200", ()), ("429", (429,))])
def test_usual_429_is_stored_and_sent_to_the_agents(stored, status, usual):
    sim = start(stored)
    assert usual_statuses_for_agents(sim) == {None}
    respond(sim, only_https("200"), only_https(status), 60)
    successor = ControllerSim(sim.settings, state=sim.state, records=sim.records).start()
    assert usual_statuses_for_agents(successor) == {usual}


def test_upgrade_waits_for_a_failed_standby_before_it_stores_the_usual_statuses():
    sim = start(StoredAutoCheck(HTTPS, (A, B)))
    respond(sim, only_https("200"), only_https("503"), 60)
    assert usual_statuses_for_agents(sim) == {None}
    respond(sim, only_https("200"), only_https("429"))
    assert usual_statuses_for_agents(sim) == {(429,)}


@pytest.mark.slow
def test_learn_ignores_the_results_from_before_the_command():
    sim = start()
    for _ in range(2):
        respond(sim, BOTH, seconds=40)
        monitors = sim.status.monitors
        assert sim.command("learn", WWW).ok
        for agent in sim.settings.agents:
            votes = bytes([UP] * len(monitors))
            sim.feed(ReportArrived(Report(agent, monitors, votes, sim.now.mono, sim.now.wall)))
        old_ids = {m.wire_id for m in monitors.monitors if m.kind == "website"}
        assert old_ids.isdisjoint(sim.status.monitors.ids)
        assert respond(sim, ("404", "404")).status == 404
        assert sim.status.loadbalancers[WWW].state == "healthy"


@pytest.mark.slow
def test_failure_on_one_name_does_not_review_the_other_weak_checks(monkeypatch):
    others = (auto_checked_balancer(B, name=f"n{i}.example.org") for i in range(5))
    sim = ControllerSim(settings(auto_checked_balancer(A), *others)).start()
    respond(sim, ONLY_HTTP, seconds=5)
    reviewed = set()
    responses_type = check_detection.ServerResponses
    monkeypatch.setattr(
        check_detection,
        "ServerResponses",
        lambda lb, *args: reviewed.add(lb.name) or responses_type(lb, *args),
    )
    respond(sim, (REFUSED_MESSAGE, "502"), ONLY_HTTP)
    assert reviewed == {WWW}
