"""A name with `alerts = "warning"` pages nobody for its own health, and hides no other name."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import LoadBalancer
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.status.alerts.outage_setup import WWW, fail_endpoints, healthy_sim, outage_alerts
from tests.incidents.notifying_controller import NotifyingController

STAGING = "staging.example.org"
A, B, A6 = "192.0.2.1", "192.0.2.2", "2001:db8::1"


def staging(*addresses: str) -> LoadBalancer:
    return replace(make_balancer(STAGING, *addresses), alerts="warning")


def at_site(lb: LoadBalancer, site: str) -> LoadBalancer:
    return replace(lb, endpoints=tuple(replace(endpoint, site=site) for endpoint in lb.endpoints))


def urgent_alerts(sim: ControllerSim) -> set[tuple[str, str, str]]:
    return {(a.severity, a.kind, a.subject) for a in sim.status.attention if a.severity != "info"}


@pytest.mark.slow
def test_outage_is_a_warning_that_quotes_the_failed_check() -> None:
    sim = healthy_sim(staging(A, B))
    fail_endpoints(sim, A, B)
    sim.wait(300)
    assert urgent_alerts(sim) == {("warning", "all-down", STAGING)}
    (alert,) = sim.status.attention
    assert alert.sentence.startswith(f"{STAGING} is down: ")
    assert f". Last check of {A}: " in alert.sentence


@pytest.mark.slow
def test_loss_of_ipv4_is_a_warning() -> None:
    controller = NotifyingController(staging(A, A6))
    fail_endpoints(controller.sim, A)
    controller.collect_incidents(200)
    assert ("warning", "family-down", STAGING) in urgent_alerts(controller.sim)
    assert {incident.severity for incident in controller.log.incidents} == {"warning"}


@pytest.mark.slow
def test_repeated_outages_are_a_warning() -> None:
    controller = NotifyingController(staging(A))
    for _ in range(4):
        fail_endpoints(controller.sim, A)
        controller.collect_incidents(20)
        controller.sim.vote_all("up")
        controller.collect_incidents(60)
    assert urgent_alerts(controller.sim) == {("warning", "unstable", STAGING)}
    incidents = controller.log.incidents
    assert {(i.severity, i.affects_clients, i.has_worsened) for i in incidents} == {
        ("warning", False, False)
    }


@pytest.mark.slow
def test_other_name_on_the_same_servers_gets_a_page_about_itself_alone() -> None:
    controller = NotifyingController(staging(A, B), make_balancer(WWW, A, B))
    fail_endpoints(controller.sim, A, B)
    assert controller.collect_incidents(90) == [
        f"firing outage ({WWW})",
        f"firing all endpoints down ({STAGING})",
    ]
    (outage,) = outage_alerts(controller.sim)
    assert outage.facts.affected_names == (WWW,)
    assert STAGING not in outage.sentence


def test_capped_name_counts_in_no_site_total() -> None:
    sim = healthy_sim(at_site(staging(B), "fra"), at_site(make_balancer(WWW, A), "fra"))
    fail_endpoints(sim, A)
    sim.wait(5)
    (site,) = sim.status.sites
    assert (site.names, site.counts.total) == (1, 1)
    assert ("warning", "site-down", "fra") in urgent_alerts(sim)


@pytest.mark.slow
def test_blocked_failover_still_pages() -> None:
    controller = NotifyingController(staging(A, B))
    controller.sim.vote_all("unknown")
    controller.collect_incidents(120)
    assert ("critical", "failover-blocked", STAGING) in urgent_alerts(controller.sim)


def test_reload_changes_the_ceiling_at_once_and_holds_nothing() -> None:
    sim = healthy_sim(staging(A, B))
    fail_endpoints(sim, A, B)
    sim.wait(5)
    sim.feed(SettingsChanged(settings(make_balancer(STAGING, A, B))))
    sim.wait(2)
    assert ("critical", "all-down", STAGING) in urgent_alerts(sim)
    sim.feed(SettingsChanged(settings(staging(A, B))))
    sim.wait(2)
    assert urgent_alerts(sim) == {("warning", "all-down", STAGING)}
    assert not [change for change in sim.status.changes if change.state == "held"]
