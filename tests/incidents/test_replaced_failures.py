"""A warning about one failed server does not stand for the later failure of another."""

from dataclasses import replace

import pytest
from msgspec import UNSET

from dnslb.incidents.incident_log import IncidentLog
from tests.decide.controller_sim import make_balancer, make_endpoint
from tests.incidents.notifying_controller import NotifyingController

pytestmark = pytest.mark.slow

WWW, API = "www.example.org", "api.example.org"
A, B, IP_C = (f"192.0.2.{n}" for n in range(1, 4))
RESOLVED_A = f"resolved endpoint failure ({A} in {WWW})"
FIRING_B = f"firing endpoint failure ({B} in {WWW})"


def website(name=WWW, port=80, site=""):
    """Return a name whose first two servers are at ``site``."""
    sites = {A: site, B: site, IP_C: site and "other"}
    endpoints = (replace(make_endpoint(f"tcp://{a}:{port}"), site=s) for a, s in sites.items())
    return make_balancer(name, *endpoints, max_withdraw=1.0)


def with_warning_about_a(*balancers) -> NotifyingController:
    controller = NotifyingController(*(balancers or [website()]), warn_below=3)
    controller.sim.vote_all({A: "down"})
    assert len(controller.collect_incidents(70)) == 1
    return controller


@pytest.mark.parametrize("changes_leader", [False, True])
@pytest.mark.parametrize("gap_s", [0, 30])
def test_warning_resolves_and_the_next_server_gets_its_own(gap_s, changes_leader):
    controller = with_warning_about_a()
    controller.sim.vote_all({A: "up"})
    assert controller.collect_incidents(gap_s) == []
    controller.sim.vote_all({B: "down"})
    if changes_leader:
        controller.log = IncidentLog(controller.log.incidents, controller.sim.now)
    assert controller.collect_incidents(55) == []
    assert controller.collect_incidents(10) == [RESOLVED_A, FIRING_B]
    assert controller.collect_incidents(130) == []


@pytest.mark.parametrize("gap_s", [0, 30])
def test_resolution_reports_when_the_first_server_recovered(gap_s):
    controller = with_warning_about_a()
    recovered_wall = controller.sim.now.wall
    controller.sim.vote_all({A: "up"})
    controller.collect_incidents(gap_s)
    controller.sim.vote_all({B: "down"})
    controller.collect_incidents(70, should_deliver=False)
    resolved, _ = controller.log.incidents
    assert resolved.ended_wall == pytest.approx(recovered_wall, abs=1)


@pytest.mark.parametrize("vote", ["down", "unknown"])
def test_warning_stays_open_until_its_server_is_known_to_have_recovered(vote):
    controller = with_warning_about_a()
    controller.sim.vote_all({A: vote, B: "down"})
    assert controller.collect_incidents(130) == []
    controller.sim.vote_all({A: "up"})
    assert controller.collect_incidents(65) == [RESOLVED_A, FIRING_B]


def test_brief_failure_of_the_next_server_sends_no_warning():
    controller = with_warning_about_a()
    controller.sim.vote_all({A: "up", B: "down"})
    assert controller.collect_incidents(50) == []
    controller.sim.vote_all("up")
    assert controller.collect_incidents(130) == [RESOLVED_A]


@pytest.mark.parametrize("site", ["", "one"])
def test_name_leaves_a_warning_that_is_still_true_for_another(site):
    controller = with_warning_about_a(website(site=site), website(API, 81, site))
    controller.sim.vote_all({f"tcp://{A}:80": "up", f"tcp://{B}:80": "down"})
    (message,) = controller.collect_incidents(130)
    assert message.startswith("firing")
    names = [{alert.key.name for alert in one.problems} for one in controller.log.incidents]
    assert [one - {site} for one in names] == [{API}, {WWW}]


def test_warning_that_was_stored_without_addresses_stays_open():
    controller = with_warning_about_a()
    stored = (replace(incident, addresses=UNSET) for incident in controller.log.incidents)
    controller.log = IncidentLog(stored, controller.sim.now)
    assert controller.collect_incidents(130) == []
