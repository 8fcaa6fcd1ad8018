"""A pause that keeps a failed address in DNS is a warning."""

import pytest

from dnslb.incidents.problems import problems_by_key
from dnslb.incidents.resolution import unresolved_reason
from tests.decide.controller_sim import ControllerSim, make_balancer
from tests.decide.status.alerts.outage_setup import API, WWW, fail_endpoints, healthy_sim

A, B, A6, B6 = "192.0.2.1", "192.0.2.2", "2001:db8::1", "2001:db8::2"


def paused_sim(*scope, **policy):
    sim = healthy_sim(make_balancer(WWW, A, B, **policy), make_balancer(API, "192.0.2.3"))
    assert sim.command("pause", *scope).ok
    return sim


def pause_alert(sim):
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "paused")
    return alert


@pytest.mark.parametrize("scope", [(), ("example.org",), (WWW,)])
def test_pause_warns_until_the_failed_address_recovers(scope):
    sim = paused_sim(*scope)
    assert pause_alert(sim).severity == "info"
    fail_endpoints(sim, B)
    alert = pause_alert(sim)
    assert alert.severity == "warning"
    assert alert.sentence.startswith(f"{B} failed but is still in DNS for {WWW}, because DNS")
    assert list(problems_by_key(sim.status)) == [alert.key]
    assert sim.dns(WWW) == (A, B)
    sim.vote_all({B: "up"})
    sim.wait(60)
    assert pause_alert(sim).severity == "info"
    assert not unresolved_reason(sim.status, alert.key, frozenset({B}))


def test_one_warning_covers_all_names_of_a_dual_stack_server():
    endpoints = (A, B, A6, B6)
    sim = healthy_sim(*(make_balancer(f"n{i}.example.org", *endpoints) for i in range(5)))
    assert sim.command("pause").ok
    fail_endpoints(sim, B, B6)
    assert pause_alert(sim).facts.failed == (B, B6)
    assert "n2.example.org and 2 more, because" in pause_alert(sim).sentence


def test_pause_of_another_name_stays_a_notice():
    sim = paused_sim(API)
    sim.holds_writes = True
    fail_endpoints(sim, B)
    assert pause_alert(sim).severity == "info"


def test_pause_is_not_blamed_for_a_forced_address():
    sim = paused_sim()
    assert sim.command("force-up", B).ok
    fail_endpoints(sim, B)
    assert pause_alert(sim).severity == "info"


def test_server_that_is_drained_and_stopped_during_a_pause_is_reported():
    sim = paused_sim()
    assert sim.command("drain", B).ok
    fail_endpoints(sim, B)
    assert pause_alert(sim).facts.failed == (B,)


@pytest.mark.slow
def test_warning_returns_after_a_restart():
    sim = paused_sim()
    fail_endpoints(sim, B)
    sim = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()
    sim.vote_all({A: "up", B: "down"})
    sim.wait(30)
    assert pause_alert(sim).facts.failed == (B,)


def test_failure_worsens_the_warning_of_a_forgotten_pause(monkeypatch):
    monkeypatch.setattr("dnslb.decide.status.alerts.overrides._NO_EXPIRY_WARNING_S", 5)
    sim = paused_sim()
    sim.wait(10)
    key = pause_alert(sim).key
    assert not problems_by_key(sim.status)[key].harm
    fail_endpoints(sim, B)
    assert B in problems_by_key(sim.status)[key].harm


@pytest.mark.parametrize("votes", [{B: "unknown"}, {A: "down"}])
def test_unknown_health_or_a_total_outage_does_not_resolve_the_warning(votes):
    sim = paused_sim()
    fail_endpoints(sim, B)
    key = pause_alert(sim).key
    addresses = problems_by_key(sim.status)[key].addresses
    sim.vote_all(votes)
    sim.wait(5)
    assert unresolved_reason(sim.status, key, addresses)
    assert sim.command("resume").ok
    assert not unresolved_reason(sim.status, key, addresses)


def test_paused_name_without_a_healthy_server_is_critical():
    sim = paused_sim()
    fail_endpoints(sim, A, B)
    assert problems_by_key(sim.status)["all-down", WWW].severity == "critical"
