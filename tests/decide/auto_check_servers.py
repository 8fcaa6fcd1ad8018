"""Servers with auto-detected checks, and the agents' reports of their responses."""

from collections.abc import Mapping

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.checks.check_failure_reason import SELF_SIGNED_NOTICE, Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.notices import with_notice
from tests.decide.controller_sim import ControllerSim
from tests.reasons import decode_reasons

WWW = "www.example.org"
REFUSED_MESSAGE = "connection refused"
CLOSED_MESSAGE = "closed since the last page"
REOPENED_MESSAGE = "reopened since the last page"
REDIRECT_MESSAGE = "redirects to https"
UNTRUSTED = "untrusted "
"""Precedes an https response whose certificate covers the name, but is rejected."""
SELF_SIGNED = f"{UNTRUSTED}self-signed "
"""The same, if no CA has issued it."""
OTHER_NAME = "other name "
"""Precedes an https response whose certificate is for another name."""
type ResponsesByHost = Mapping[str, tuple[str, str]]


def auto_checked_balancer(*addresses: str, name: str = WWW, **policy: object) -> LoadBalancer:
    endpoints = [template_endpoint(name, address) for address in addresses]
    auto_checks = checks_before_detection(endpoints)
    lb_policy = Policy(**{"returns_at_once": True, **policy})  # type: ignore[arg-type]
    return LoadBalancer(name, auto_checks.checks, lb_policy, visits=auto_checks)


def _response_to(monitor: Monitor, responses: tuple[str, str]) -> str:
    return responses[monitor.protocol == "http" or monitor.port == 80]


def _meets_certificate(monitor: Monitor, responses: tuple[str, str], prefix: str) -> bool:
    """Return whether a check meets such a certificate, perhaps after a redirect."""
    is_redirected = monitor.protocol == "http" and responses[1] == REDIRECT_MESSAGE
    return (monitor.protocol == "https" or is_redirected) and responses[0].startswith(prefix)


def _notice_of_pass(monitor: Monitor, responses: tuple[str, str]) -> Reason | None:
    response = _response_to(monitor, responses)
    code = response.rpartition(" ")[2]
    status = int(code) if code.isdigit() else 200
    reason = Reason("other", status=status)
    if _meets_certificate(monitor, responses, SELF_SIGNED):
        reason = SELF_SIGNED_NOTICE._replace(status=status)
    elif _meets_certificate(monitor, responses, UNTRUSTED):
        reason = Reason("untrusted", "the certificate was rejected: its CA is unknown", status)
    elif monitor.protocol == "https" and response.startswith(OTHER_NAME):
        reason = Reason("untrusted-name", status=status)
    reason = with_notice(monitor, CheckResult(True, reason)).reason
    return reason if reason.is_notice else None


def check_result_message(monitor: Monitor, responses: tuple[str, str]) -> str:
    """Return a check's message for a server with these https and http responses; "" if it passes.

    A number is a status code.
    """
    response = _response_to(monitor, responses)
    if (
        monitor.protocol == "https"
        and response.startswith(OTHER_NAME)
        and monitor.unverified != "any"
    ):
        return "certificate: it is for another host name"
    if _meets_certificate(monitor, responses, SELF_SIGNED) and not monitor.unverified:
        return "certificate: it is self-signed and not trusted"
    if _meets_certificate(monitor, responses, UNTRUSTED) and not monitor.unverified:
        return "certificate: its CA is unknown"
    response = response.removeprefix(SELF_SIGNED).removeprefix(UNTRUSTED).removeprefix(OTHER_NAME)
    if response == REDIRECT_MESSAGE:
        return ""
    if response == CLOSED_MESSAGE:
        return REFUSED_MESSAGE if monitor.protocol == "tcp" else ""
    if response == REOPENED_MESSAGE:
        return "" if monitor.protocol == "tcp" else REFUSED_MESSAGE
    if not response.isdigit():
        return "" if monitor.protocol == "tcp" and response != REFUSED_MESSAGE else response
    if monitor.protocol == "tcp":
        return ""
    status_ranges = zip(monitor.expect[::2], monitor.expect[1::2], strict=True)
    is_expected = any(low <= int(response) <= high for low, high in status_ranges)
    return "" if is_expected else f"status code is `{response}`"


def report_responses(
    sim: ControllerSim, responses_by_host: ResponsesByHost, *agents: str, via: str = ""
) -> None:
    """Build a report from ``responses_by_host``, the https and http responses by address."""
    monitors = sim.status.monitors
    messages_by_index = {
        i: check_result_message(monitor, responses_by_host[monitor.host])
        for i, monitor in enumerate(monitors.monitors)
    }
    votes = bytes(DOWN if text else UP for text in messages_by_index.values())
    reasons_by_index = {i: text for i, text in messages_by_index.items() if text}
    notices = {
        i: notice
        for i, monitor in enumerate(monitors.monitors)
        if votes[i] == UP and (notice := _notice_of_pass(monitor, responses_by_host[monitor.host]))
    }
    https_redirects = frozenset(
        i
        for i, monitor in enumerate(monitors.monitors)
        if monitor.protocol == "http" and responses_by_host[monitor.host][1] == REDIRECT_MESSAGE
    )
    for agent in agents or sim.settings.agents:
        now = sim.now
        sim.feed(
            ReportArrived(
                Report(
                    agent,
                    monitors,
                    votes,
                    now.mono,
                    now.wall,
                    reasons=decode_reasons(reasons_by_index) | notices,
                    via=via,
                    https_redirects=https_redirects,
                )
            )
        )
