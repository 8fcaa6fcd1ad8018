"""What DNS does for auto-detected checks with ``path`` and ``options-path``."""

from collections.abc import Mapping

import pytest

from dnslb.decide.events_and_actions import ReportArrived, SettingsChanged
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.auto_checks.kinds import is_options_check
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.auto_check_servers import WWW, check_result_message
from tests.decide.controller_sim import ControllerSim, settings
from tests.reasons import decode_reasons

IP_A, IP_B = "192.0.2.1", "192.0.2.2"


def website_lb(path: str = "/", options_path: str = "") -> LoadBalancer:
    endpoints = [template_endpoint(WWW, address, path) for address in (IP_A, IP_B)]
    auto_checks = checks_before_detection(endpoints, options_path)
    return LoadBalancer(WWW, auto_checks.checks, Policy(returns_at_once=True), visits=auto_checks)


def published_sim(lb: LoadBalancer) -> ControllerSim:
    sim = ControllerSim(settings(lb))
    sim.publish(WWW, IP_A, IP_B)
    return sim.start()


def report_statuses(sim: ControllerSim, statuses_by_address: Mapping[str, tuple[str, str]]) -> None:
    """Report for 15 s each address's status codes for GET and for OPTIONS."""
    for _ in range(3):
        for agent in 3 * sim.settings.agents:
            monitors, now = sim.status.monitors, sim.now
            failure_texts = [
                check_result_message(
                    monitor, (statuses_by_address[monitor.host][is_options_check(monitor)],) * 2
                )
                for monitor in monitors.monitors
            ]
            votes = bytes(DOWN if text else UP for text in failure_texts)
            reasons_by_index = decode_reasons(
                {i: text for i, text in enumerate(failure_texts) if text}
            )
            sim.feed(
                ReportArrived(
                    Report(agent, monitors, votes, now.mono, now.wall, reasons=reasons_by_index)
                )
            )
        sim.wait(5, keep_fresh=False)


@pytest.mark.slow
def test_failed_options_request_withdraws_a_server_whose_page_is_cached() -> None:
    sim = published_sim(website_lb(options_path="/api/x"))
    report_statuses(sim, {IP_A: ("200", "404"), IP_B: ("200", "501")})
    assert sim.dns(WWW) == (IP_A, IP_B)
    report_statuses(sim, {IP_A: ("200", "405"), IP_B: ("200", "502")})
    assert sim.dns(WWW) == (IP_A,)
    request_urls = [view.request_url for view in sim.status.loadbalancers[WWW].endpoints]
    assert request_urls == [f"https://{WWW}/", f"https://{WWW}/api/x"]
    assert sim.status.loadbalancers[WWW].endpoints[1].reason.startswith("OPTIONS request: ")


def test_misspelled_path_is_reported_and_leaves_dns_unchanged() -> None:
    sim = published_sim(website_lb("/helth"))
    report_statuses(sim, {IP_A: ("404", ""), IP_B: ("404", "")})
    assert sim.dns(WWW) == (IP_A, IP_B)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "visitors"]
    assert "404" in alert.sentence
    assert alert.next.startswith("set path to one that works")


def test_adding_a_path_keeps_drains_and_the_detected_check() -> None:
    sim = published_sim(website_lb())
    report_statuses(sim, {IP_A: ("200", ""), IP_B: ("200", "")})
    assert sim.command("drain", IP_B, lb=WWW).ok
    sim.feed(SettingsChanged(settings(website_lb("/health", "/health"))))
    report_statuses(sim, {IP_A: ("200", "405"), IP_B: ("200", "405")})
    assert f"https://{IP_A}:443/health" in [monitor.url for monitor in sim.status.monitors.monitors]
    assert sim.dns(WWW) == (IP_A,)


def test_changed_front_page_still_advises_learn_while_options_succeeds() -> None:
    sim = published_sim(website_lb(options_path="/api/x"))
    report_statuses(sim, {IP_A: ("200", "404"), IP_B: ("200", "404")})
    report_statuses(sim, {IP_A: ("404", "404"), IP_B: ("404", "404")})
    assert any(f"dnslbctl learn {WWW}" in alert.next for alert in sim.status.attention)
