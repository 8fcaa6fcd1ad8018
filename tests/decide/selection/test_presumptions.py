"""Whether the agents' presumed failures count for a name."""

from collections.abc import Mapping

import pytest

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer, Policy
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.operator_commands import CommandKind
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UP, Report
from tests.decide.controller_sim import ControllerSim, settings

pytestmark = pytest.mark.slow

WWW = "www.example.org"
A, B, B6 = "192.0.2.1", "192.0.2.2", "2001:db8::2"
TIMEOUT = Reason("timeout")


def started(priorities: Mapping[str, int], **policy: object) -> ControllerSim:
    endpoints = tuple(
        EndpointSpec(monitor=Monitor("https", address, 443), address=address, priority=priority)
        for address, priority in priorities.items()
    )
    sim = ControllerSim(settings(LoadBalancer(WWW, endpoints, Policy(**policy)))).start()
    report(sim, {}, seconds=30)
    return sim


def report(sim: ControllerSim, failures: Mapping[str, Reason | None], seconds: int = 5) -> None:
    monitors = sim.status.monitors
    hosts = [monitor.host for monitor in monitors.monitors]
    votes = bytes(DOWN if host in failures else UP for host in hosts)
    reasons = {hosts.index(host): reason for host, reason in failures.items() if reason}
    for _ in range(0, seconds, 5):
        for agent in sim.settings.agents:
            sim.feed(
                ReportArrived(Report(agent, monitors, votes, sim.now.mono, sim.now.wall, reasons))
            )
        sim.wait(5, keep_fresh=False)


def explanation(sim: ControllerSim) -> str:
    return sim.status.loadbalancers[WWW].endpoints[0].reason


def assert_spared(sim: ControllerSim, cause: str) -> None:
    assert A in sim.dns(WWW)
    assert not [alert for alert in sim.status.attention if alert.severity == "critical"]
    assert f"presumed down, but only its own checks count, because {cause}" in explanation(sim)


@pytest.mark.parametrize("priority", [0, 1])
def test_presumption_withdraws_an_address_that_has_an_alternative(priority: int) -> None:
    sim = started({A: 0, B: priority})
    report(sim, {A: PRESUMED_DOWN})
    assert sim.dns(WWW) == (B,)
    assert "presumed down" in explanation(sim)


@pytest.mark.parametrize("reason", [TIMEOUT, None])  # A large report omits some reasons.
def test_manual_failback_waits_for_the_failure_of_its_own_check(reason: Reason | None) -> None:
    sim = started({A: 0, B: 1}, failback="manual")
    report(sim, {A: PRESUMED_DOWN}, seconds=60)
    assert_spared(sim, "failback is manual")
    report(sim, {A: reason})
    assert sim.dns(WWW) == (B,)


@pytest.mark.parametrize("kind", ["drain", "force-down"])
def test_last_undrained_address_stays_until_the_override_ends(kind: CommandKind) -> None:
    sim = started({A: 0, B: 0}, when_all_down="none")
    assert sim.command(kind, B).ok
    report(sim, {A: PRESUMED_DOWN}, seconds=60)
    assert_spared(sim, "the name needs it")
    assert sim.command("clear", B).ok
    report(sim, {A: PRESUMED_DOWN})
    assert sim.dns(WWW) == (B,)


def test_presumed_address_returns_when_the_last_alternative_of_its_family_fails() -> None:
    sim = started({A: 0, B: 0, B6: 0})
    report(sim, {A: PRESUMED_DOWN}, seconds=70)
    report(sim, {A: PRESUMED_DOWN, B: TIMEOUT}, seconds=60)
    assert_spared(sim, "the name needs it")
    assert sim.dns(WWW) == (A,)


def test_address_stays_until_its_standby_has_completed_up_after() -> None:
    sim = started({A: 0, B: 1}, up_after_s=20.0)
    report(sim, {B: TIMEOUT})
    report(sim, {A: PRESUMED_DOWN}, seconds=15)
    assert_spared(sim, "the name needs it")
    report(sim, {A: PRESUMED_DOWN}, seconds=40)
    assert sim.dns(WWW) == (B,)


def test_new_process_does_not_publish_a_presumed_address_again() -> None:
    old = started({A: 0, B: 1})
    report(old, {A: PRESUMED_DOWN})
    sim = ControllerSim(old.settings, records=old.records, state=old.state, now=old.now).start()
    report(sim, {A: PRESUMED_DOWN})
    assert sim.dns(WWW) == (B,)
    assert not sim.status.changes
