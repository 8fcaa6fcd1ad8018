"""A fallback stays out of DNS while only the agents' network may have failed (`votes.md` 4.19)."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import NAME, critical_kinds, endpoints_of, published

pytestmark = pytest.mark.slow

A, B, PAGE, A6 = "192.0.2.1", "192.0.2.2", "198.51.100.9", "2001:db8::1"
TIMEOUT, REFUSED, ERROR = Reason("timeout"), Reason("refused"), Reason("status", status=502)
POLICY = {"when_all_down": "fallback", "fallback": (PAGE,)}


class ReasonSim(ControllerSim):
    """A simulation in which the agents report why each host fails."""

    failures: Mapping[str, Reason] = frozendict()

    def feed(self, event):
        if isinstance(event, ReportArrived):
            hosts = enumerate(monitor.host for monitor in event.report.monitors.monitors)
            reasons = {i: self.failures[host] for i, host in hosts if host in self.failures}
            event = ReportArrived(replace(event.report, reasons=reasons))
        return super().feed(event)

    def fail(self, failures: Mapping[str, Reason], wait_s: float) -> None:
        """Let exactly these hosts fail."""
        self.failures = failures
        hosts = {monitor.host for monitor in self.settings.monitors.monitors}
        self.vote_all({host: "down" if host in failures else "up" for host in hosts})
        self.wait(wait_s)


def start(*addresses: str, others=(), **options) -> ReasonSim:
    lb = make_balancer(NAME, *endpoints_of(addresses), **POLICY)
    sim = ReasonSim(replace(settings(lb, *others), **options))
    sim.start().fail({}, 20)
    return sim


def test_fallback_stays_out_from_the_loss_of_the_uplink_to_its_return() -> None:
    sim = start(A, B)
    sim.fail({A: TIMEOUT, B: TIMEOUT}, 4)
    assert published(sim) == (A, B)
    sim.fail({A: TIMEOUT, B: TIMEOUT, PAGE: TIMEOUT}, 120)
    assert (published(sim), critical_kinds(sim)) == ((A, B), {"all-down"})
    assert "the fallback does not respond either" in sim.status.loadbalancers[NAME].sentence
    sim.fail({A: TIMEOUT, B: TIMEOUT}, 8)
    assert published(sim) == (A, B)
    sim.wait(5)
    assert published(sim) == (PAGE,)


def test_fallback_stays_out_while_a_firewall_refuses_all_connections() -> None:
    sim = start(A, B)
    sim.fail({A: REFUSED, B: REFUSED}, 2)
    assert published(sim) == (A, B)
    sim.fail({A: REFUSED, B: REFUSED, PAGE: REFUSED}, 120)
    assert (published(sim), critical_kinds(sim)) == ((A, B), {"all-down"})
    sim.fail({}, 60)
    assert (published(sim), critical_kinds(sim)) == ((A, B), set())


@pytest.mark.parametrize("reason", [TIMEOUT, REFUSED])
def test_fallback_stays_out_after_a_restart_behind_the_firewall(reason: Reason) -> None:
    sim = start(A, B)
    blocked = {A: reason, B: reason, PAGE: reason}
    sim.fail(blocked, 60)
    sim = ReasonSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()
    sim.fail(blocked, 120)
    assert (published(sim), critical_kinds(sim)) == ((A, B), {"all-down"})
    sim.fail({A: reason, B: reason}, 20)
    assert published(sim) == (PAGE,)


@pytest.mark.parametrize(("reason", "wait_s"), [(TIMEOUT, 6), (REFUSED, 4)])
def test_fallback_that_responds_replaces_servers_that_do_not(reason: Reason, wait_s: int) -> None:
    sim = start(A, B)
    sim.fail({A: reason, B: reason}, wait_s)
    assert published(sim) == (PAGE,)
    sim.fail({A: TIMEOUT, B: TIMEOUT, PAGE: TIMEOUT}, 60)
    assert published(sim) == (PAGE,)


@pytest.mark.parametrize("reason", [ERROR, Reason("refused", redirected_to="https://a.example/")])
def test_hidden_fallback_is_published_at_once_if_the_servers_respond(reason: Reason) -> None:
    sim = start(A, B)
    sim.fail({A: reason, B: reason, PAGE: TIMEOUT}, 1)
    assert published(sim) == (PAGE,)


def test_slow_website_check_that_still_passes_does_not_show_a_working_network() -> None:
    port, page = Monitor("tcp", A, 80, kind="port"), Monitor("http", A, 80, "/", timeout_s=30)
    lb = make_balancer(NAME, EndpointSpec(port, A), EndpointSpec(page, A), **POLICY)
    sim = ReasonSim(settings(lb))
    sim.start().fail({}, 20)
    sim.failures = {A: TIMEOUT, PAGE: TIMEOUT}
    sim.vote_all({port.url: "down", PAGE: "down"})
    sim.wait(20)
    assert (published(sim), critical_kinds(sim)) == ((A,), {"all-down"})


@pytest.mark.parametrize("reason", [TIMEOUT, REFUSED])
def test_fallback_that_a_firewall_has_always_hidden_replaces_servers_that_do_not_respond(
    reason: Reason,
) -> None:
    sim = start(A, B)
    sim.fail({PAGE: reason}, 60)
    sim.fail({A: reason, B: reason, PAGE: reason}, 6)
    assert published(sim) == (PAGE,)


def test_fallback_that_has_refused_since_startup_replaces_servers_that_refuse_at_once() -> None:
    sim = ReasonSim(settings(make_balancer(NAME, *endpoints_of([A, B]), **POLICY)))
    sim.start().fail({PAGE: REFUSED}, 5)
    sim.fail({A: REFUSED, B: REFUSED, PAGE: REFUSED}, 1)
    assert published(sim) == (PAGE,)


def test_fallback_that_fails_just_before_the_servers_stays_out() -> None:
    sim = start(A, B)
    sim.fail({PAGE: TIMEOUT}, 4)
    sim.fail({A: TIMEOUT, B: TIMEOUT, PAGE: TIMEOUT}, 60)
    assert published(sim) == (A, B)


def test_anchors_replace_the_check_of_the_fallback() -> None:
    sim = start(A, B, anchors=(Monitor("tcp", "192.0.2.53", 53),))
    assert PAGE not in {monitor.host for monitor in sim.settings.monitors.monitors}
    sim.fail({A: TIMEOUT, B: TIMEOUT}, 1)
    assert published(sim) == (PAGE,)


def test_a_record_keeps_its_servers_when_only_the_ipv4_uplink_fails() -> None:
    sim = start(A, A6)
    sim.fail({A: TIMEOUT, PAGE: TIMEOUT}, 60)
    assert published(sim) == (A, A6)


@pytest.mark.parametrize(("lb", "expected"), [(None, (A, B)), ("other.example.org", (PAGE,))])
def test_fallback_is_not_added_while_its_whole_server_is_drained(
    lb: str | None, expected: tuple[str, ...]
) -> None:
    other = make_balancer("other.example.org", *endpoints_of([PAGE, "198.51.100.8"]))
    sim = start(A, B, others=(other,))
    assert sim.command("drain", PAGE, lb=lb).ok
    sim.fail({A: ERROR, B: ERROR}, 20)
    assert sim.dns(NAME) == expected
    assert sim.command("clear", PAGE).ok
    sim.wait(5)
    assert sim.dns(NAME) == (PAGE,)
