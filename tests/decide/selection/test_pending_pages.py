"""Failover and alerts while infrequent page checks have no result yet (`checks.md` 6.8)."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from dnslb.api.alert_key import AlertKey
from dnslb.decide.events_and_actions import ReportArrived
from dnslb.incidents.resolution import unresolved_reason
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.state.stored_state import State
from dnslb.model.votes.health import DOWN, STALE_RESULT, UNKNOWN, UP, Report
from tests.decide.auto_check_servers import (
    REFUSED_MESSAGE,
    REOPENED_MESSAGE,
    WWW,
    auto_checked_balancer,
    report_responses,
)
from tests.decide.controller_sim import ControllerSim, settings

pytestmark = pytest.mark.slow

A, B, C, ANCHOR = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.9"
A6, B6 = "2001:db8::1", "2001:db8::2"
EQUALS = {A: 0, B: 0, C: 0}
STANDBYS = {A: 0, B: 1, C: 2}


def first_start(
    priorities: Mapping[str, int] = EQUALS, *, policy: Policy | None = None, **options: object
) -> ControllerSim:
    servers = [
        replace(template_endpoint(WWW, address, interval_s=640.0), priority=priority)
        for address, priority in priorities.items()
    ]
    checks = checks_before_detection(servers)
    lb = LoadBalancer(WWW, checks.checks, policy or Policy(), visits=checks)
    return ControllerSim(settings(lb, **options)).start()


def restarted(
    priorities: Mapping[str, int] = EQUALS,
    *,
    failed: tuple[str, ...] = (),
    never_passed: tuple[str, ...] = (),
    **options: object,
) -> ControllerSim:
    """Return a new process, whose predecessor saw the pages of ``failed`` pass and then fail."""
    sim = first_start(priorities, **options)
    responses = dict.fromkeys((*priorities, ANCHOR), ("200", "200"))
    for broken in (never_passed, never_passed + failed):
        for _ in range(4):
            report_responses(sim, responses | dict.fromkeys(broken, ("502", "502")))
            sim.wait(5, keep_fresh=False)
    return ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()


def report_ports(
    sim: ControllerSim,
    *closed: str,
    agents: slice = slice(None),
    seconds: int = 5,
    page_vote: int = UNKNOWN,
    page_reason: Reason | None = None,
) -> None:
    """Report the port checks every second, by default without a result for any page."""
    monitors = sim.status.monitors
    votes = bytearray([page_vote] * len(monitors))
    reasons = {}
    for index, monitor in enumerate(monitors.monitors):
        if monitor.protocol == "tcp":
            votes[index] = DOWN if monitor.host in closed else UP
        elif page_reason is not None:
            reasons[index] = page_reason
    for _ in range(seconds):
        for agent in sim.settings.agents[agents]:
            report = Report(agent, monitors, bytes(votes), sim.now.mono, sim.now.wall, reasons)
            sim.feed(ReportArrived(report))
        sim.wait(1, keep_fresh=False)


def alerts(sim: ControllerSim, severity: str = "critical") -> list[str]:
    return [alert.kind for alert in sim.status.attention if alert.severity == severity]


@pytest.mark.parametrize("is_first_start", [True, False])
def test_waiting_raises_no_alert_until_the_checks_are_overdue(is_first_start: bool) -> None:
    sim = first_start() if is_first_start else restarted()
    report_ports(sim, seconds=180)
    assert not sim.status.attention
    assert sim.status.loadbalancers[WWW].awaits_page_checks
    report_ports(sim, seconds=30)
    assert alerts(sim, "warning") == ["unknown"]
    assert not sim.status.loadbalancers[WWW].awaits_page_checks


def test_failed_server_leaves_once_a_majority_agrees() -> None:
    sim = restarted()
    report_ports(sim, C, agents=slice(1))
    assert sim.dns(WWW) == (A, B, C)
    report_ports(sim, C, agents=slice(2), seconds=1)
    assert sim.dns(WWW) == (A, B)
    assert "2 with an open port and a pending website check" in sim.status.changes[0].reason
    report_ports(sim, C, seconds=60)
    assert not alerts(sim)


def test_pending_vote_of_an_older_agent_prevents_no_failover() -> None:
    sim = restarted()
    report_ports(sim, C, page_reason=Reason("other", "not checked yet"))
    assert sim.dns(WWW) == (A, B)


def test_standby_is_published_only_when_the_primary_fails() -> None:
    sim = restarted(STANDBYS)
    report_ports(sim, seconds=30)
    assert sim.dns(WWW) == (A,)
    report_ports(sim, A)
    assert sim.dns(WWW) == (B,)


def test_dual_stack_name_moves_to_its_standby_in_both_families() -> None:
    sim = restarted({A: 0, A6: 0, B: 1, B6: 1})
    report_ports(sim, A)
    assert sim.status.loadbalancers[WWW].published == (B, B6)


def report_only_ipv6_up(sim: ControllerSim, *closed: str, seconds: int = 5) -> None:
    """Report that A6 works and that ports are ``closed``, without a result for other pages."""
    for _ in range(seconds):
        monitors = sim.status.monitors
        votes = bytes(
            DOWN if m.host in closed else UP if m.host == A6 or m.protocol == "tcp" else UNKNOWN
            for m in monitors.monitors
        )
        for agent in sim.settings.agents:
            sim.feed(ReportArrived(Report(agent, monitors, votes, sim.now.mono, sim.now.wall)))
        sim.wait(1, keep_fresh=False)


def restarted_before_first_write() -> ControllerSim:
    """Return a new process, whose predecessor has detected the check but published nothing."""
    sim = restarted({A: 0, B: 0, A6: 0})
    state = State(auto_checks=sim.state.auto_checks)
    return ControllerSim(sim.settings, state=state, now=sim.now).start()


def test_new_name_has_not_lost_ipv4_until_its_first_checks_are_overdue() -> None:
    sim = restarted_before_first_write()
    report_only_ipv6_up(sim, A, seconds=60)
    assert sim.status.loadbalancers[WWW].published == (A6,)
    assert not alerts(sim)
    report_only_ipv6_up(sim, A, seconds=180)
    assert "family-down" in alerts(sim)


def test_new_name_loses_ipv4_when_no_ipv4_address_is_left_to_check() -> None:
    sim = restarted_before_first_write()
    report_only_ipv6_up(sim, A, B, seconds=10)
    assert "family-down" in alerts(sim)


def test_pending_checks_do_not_excuse_an_a_record_that_a_failure_has_deleted() -> None:
    sim = restarted({A: 0, B: 0, A6: 0}, never_passed=(B,), policy=Policy(when_all_down="none"))
    report_only_ipv6_up(sim, A, seconds=10)
    view = sim.status.loadbalancers[WWW]
    assert view.published == (A6,)
    assert view.awaits_page_checks
    assert "family-down" in alerts(sim)


def test_open_port_does_not_bring_back_a_failed_page() -> None:
    sim = restarted(STANDBYS, failed=(A,))
    report_ports(sim, seconds=20)
    assert sim.dns(WWW) == (B,)
    report_ports(sim, B)
    assert sim.dns(WWW) == (C,)


def test_address_that_never_passed_is_no_alternative_and_the_failure_pages() -> None:
    sim = restarted({A: 0, B: 1}, never_passed=(B,))
    report_ports(sim, A, seconds=35)
    assert sim.dns(WWW) == (A,)
    assert alerts(sim) == ["failover-blocked"]


def test_address_with_one_down_vote_is_no_alternative() -> None:
    sim = restarted()
    report_ports(sim, agents=slice(1), page_vote=DOWN, seconds=1)
    report_ports(sim, C, agents=slice(1, 3))
    assert sim.dns(WWW) == (A, B, C)


@pytest.mark.parametrize("reason", [STALE_RESULT, Reason("not-checked"), Reason("unsupported")])
def test_page_that_cannot_be_checked_is_not_pending(reason: Reason) -> None:
    sim = restarted()
    report_ports(sim, C, page_reason=reason)
    assert sim.dns(WWW) == (A, B, C)
    assert not sim.status.loadbalancers[WWW].awaits_page_checks


def test_open_ports_do_not_end_a_total_outage() -> None:
    sim = restarted(failed=(A, B, C))
    report_ports(sim, C, seconds=60)
    assert sim.dns(WWW) == (A, B, C)
    assert alerts(sim)


def test_alternative_resolves_no_incident_and_makes_no_drain_safe() -> None:
    sim = restarted()
    sim.holds_writes = True
    report_ports(sim, C)
    assert sim.status.loadbalancers[WWW].desired == (A, B)
    assert unresolved_reason(sim.status, AlertKey("all-down", WWW), frozenset())
    assert not sim.command("drain", A).ok


@pytest.mark.parametrize(
    "key",
    [
        AlertKey("visitors", WWW),
        AlertKey("certificate-expires", "2027-01-08"),
        AlertKey("response-stale", "health checks"),
        AlertKey("response-static", "health checks"),
    ],
    ids=lambda key: key.kind,
)
def test_alert_about_a_response_does_not_resolve_before_the_first_results(key: AlertKey) -> None:
    sim = restarted()
    report_ports(sim)
    assert unresolved_reason(sim.status, key, frozenset())
    report_ports(sim, page_vote=UP)
    assert not unresolved_reason(sim.status, key, frozenset())


def test_renewed_client_certificate_does_not_wait_for_the_first_results() -> None:
    sim = restarted()
    report_ports(sim)
    key = AlertKey("certificate-expires", "/etc/dnslb/client.crt")
    assert not unresolved_reason(sim.status, key, frozenset())


def test_agents_without_anchors_withdraw_nothing() -> None:
    sim = restarted(anchors=(Monitor("tcp", ANCHOR, 443),))
    report_ports(sim, C, ANCHOR, seconds=20)
    assert sim.dns(WWW) == (A, B, C)
    report_ports(sim, C, seconds=20)
    assert sim.dns(WWW) == (A, B)


def test_guard_still_holds_the_withdrawal() -> None:
    sim = restarted(guard=replace(settings().guard, max_withdraw_total=0.0, total_from=1))
    report_ports(sim, C, seconds=35)
    assert sim.dns(WWW) == (A, B, C)
    assert sim.held_ids()
    assert alerts(sim)


def test_failover_in_progress_needs_no_attention() -> None:
    sim = restarted()
    sim.holds_writes = True
    report_ports(sim, seconds=20)
    report_ports(sim, C, seconds=2)
    assert sim.dns(WWW) == (A, B, C)
    assert not alerts(sim, "warning")


def test_failure_without_an_alternative_warns_at_once() -> None:
    sim = restarted({A: 0, B: 1}, never_passed=(B,))
    report_ports(sim, seconds=20)
    report_ports(sim, A, seconds=2)
    assert "unknown" in alerts(sim, "warning")


def test_down_vote_without_a_majority_is_reported_while_pages_are_pending() -> None:
    sim = restarted()
    for _ in range(35):
        report_ports(sim, agents=slice(1), page_vote=DOWN, seconds=1)
        report_ports(sim, agents=slice(1, 3), seconds=1)
    assert sim.status.loadbalancers[WWW].awaits_page_checks
    assert "possibly-down" in alerts(sim, "warning")


def test_stuck_write_pages_in_time() -> None:
    sim = restarted()
    sim.holds_writes = True
    report_ports(sim, C, seconds=31)
    assert "failover-blocked" in alerts(sim)


def test_detected_checks_share_a_commit_until_an_address_fails() -> None:
    first, second, *others = [f"n{number}.example.org" for number in range(200)]
    lbs = [auto_checked_balancer(A, B, name=name) for name in (first, second, *others)]
    sim = ControllerSim(settings(*lbs, agents=("a",)))
    sim.publish(second, A, B)
    sim.start()

    def report(checked_names: set[str], closed: str = "") -> None:
        monitors = sim.status.monitors
        votes = bytearray(len(monitors))
        for index, monitor in enumerate(monitors.monitors):
            if monitor.protocol == "tcp" or monitor.host_header in checked_names:
                votes[index] = DOWN if monitor.host == closed else UP
        reasons = {index: Reason("refused") for index, vote in enumerate(votes) if vote == DOWN}
        now = sim.now
        sim.feed(ReportArrived(Report("a", monitors, bytes(votes), now.mono, now.wall, reasons)))
        sim.wait(0.3, keep_fresh=False)

    report({first})
    report({first, second})
    assert set(sim.state.auto_checks) == {first}
    report({first, second}, closed=B)
    assert sim.dns(second) == (A,)


def test_address_whose_role_is_not_checked_is_no_alternative() -> None:
    old = restarted(STANDBYS)
    lb = replace(old.settings.by_name[WWW], role="primary")
    sim = ControllerSim(settings(lb), records=old.records, state=old.state, now=old.now).start()
    report_ports(sim, A)
    assert sim.dns(WWW) == (A,)


def report_first_server(sim: ControllerSim, https: str, http: str, *, seconds: int) -> None:
    """Report these responses of A, while the other servers work over both protocols."""
    for _ in range(seconds):
        report_responses(sim, dict.fromkeys((B, C), ("200", "200")) | {A: (https, http)})
        sim.wait(1, keep_fresh=False)


@pytest.mark.parametrize(
    ("https", "http", "protocol"),
    [
        pytest.param("200", "200", "https", id="started"),
        pytest.param(REOPENED_MESSAGE, "200", "https", id="started-but-not-rechecked"),
        pytest.param(REFUSED_MESSAGE, REFUSED_MESSAGE, "https", id="stopped"),
        pytest.param(REFUSED_MESSAGE, "200", "http", id="has-no-https"),
    ],
)
def test_restart_between_detection_checks_does_not_weaken_the_check(
    https: str, http: str, protocol: str
) -> None:
    sim = first_start()
    report_first_server(sim, REFUSED_MESSAGE, "200", seconds=3)
    report_first_server(sim, https, http, seconds=35)
    assert sim.state.auto_checks[WWW].check.protocol == protocol


def test_wait_for_a_server_without_https_pages_nobody() -> None:
    sim = first_start()
    sim.publish(WWW, A, B, C)
    sim = ControllerSim(sim.settings, records=sim.records).start()
    for _ in range(40):
        report_first_server(sim, REFUSED_MESSAGE, "200", seconds=1)
        assert not alerts(sim)
        assert sim.dns(WWW) == (A, B, C)


def report_without_http(sim: ControllerSim, vote_of_c: int) -> None:
    """Report that https works on A and B, before any http check has run."""
    monitors = sim.status.monitors
    votes = bytearray(UNKNOWN if m.protocol == "http" else UP for m in monitors.monitors)
    reasons = {}
    for index, monitor in enumerate(monitors.monitors):
        if (monitor.protocol, monitor.host) == ("https", C):
            votes[index] = vote_of_c
            if vote_of_c == DOWN:
                reasons[index] = Reason("certificate")
    for agent in sim.settings.agents:
        report = Report(agent, monitors, bytes(votes), sim.now.mono, sim.now.wall, reasons)
        sim.feed(ReportArrived(report))


@pytest.mark.parametrize("vote_of_c", [UP, DOWN, UNKNOWN])
def test_https_is_detected_without_http_results_only_if_it_works_everywhere(vote_of_c: int) -> None:
    sim = first_start()
    report_without_http(sim, vote_of_c)
    protocols = [stored.check.protocol for stored in sim.state.auto_checks.values()]
    assert protocols == (["https"] if vote_of_c == UP else [])


def test_https_is_detected_again_after_a_failed_commit() -> None:
    sim = first_start()
    sim.commit_errors.append("the disk is full")
    report_without_http(sim, UP)
    assert not sim.state.auto_checks
    sim.wait(6, keep_fresh=False)
    assert sim.state.auto_checks[WWW].passed_addresses == (A, B, C)
