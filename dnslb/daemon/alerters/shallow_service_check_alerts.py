"""Fires ``info`` alerts for service checks that pass without having fully tested the server."""

from collections.abc import Collection, Mapping

from dnslb.advice.service_checks import MYSQL_LOGIN_ADVICE
from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.model.checks.check_failure_reason import ReasonKind
from dnslb.model.votes.health import UP, Report
from dnslb.ports import Alerts

_SUBJECT = "health checks"
_ALERT_TEXTS_BY_KIND: Mapping[ReasonKind, tuple[str, str]] = {
    "connect-only": (
        (
            "the protocol-level health check has never passed on {endpoints}, so dnslb only "
            "tests that the port accepts connections. A hung server would stay in DNS"
        ),
        (
            "run dnslbctl why NAME to see the server's response. If the port expects TLS, use "
            "the protocol's TLS scheme, such as imaps://, or else tls://; if a connection "
            "test is enough, use tcp://"
        ),
    ),
    "login-refused": (
        (
            "MySQL at {endpoints} refuses the health check's login, so dnslb tries to log in "
            "only every 5 minutes. A server that hangs, or that fails behind a proxy, could stay "
            "in DNS for that long"
        ),
        MYSQL_LOGIN_ADVICE,
    ),
    "service-error": (
        (
            "the health check of {endpoints} passes despite the error {error}, which dnslb does "
            "not treat as a failure"
        ),
        "if clients get that error too, use an exec check that fails on it",
    ),
}
"""The message and suggested next step of each alert.

The key is the kind of reason that a check reports, and also the alert's kind.
"""


class ServiceCheckAlerter:
    """Fires ``info`` alerts for service checks that pass but could not fully test the server.

    There is one alert for each cause, such as a refused login.
    """

    def __init__(self, alerts: Alerts) -> None:
        self._alerts = alerts
        self._warnings_by_agent: dict[str, frozenset[tuple[ReasonKind, str, str]]] = {}
        """For each agent, the warnings in its latest report, as reason kind, endpoint URL and
        detail.
        """

    def add_report(self, report: Report, agents: Collection[str]) -> None:
        """Update the alerts from a report, and forget agents that are not in ``agents``."""
        monitors = report.monitors.monitors
        warnings = frozenset(
            (reason.kind, f"{monitors[i].service}://{monitors[i].host_port}", reason.detail)
            for i, reason in report.reasons.items()
            if reason.kind in _ALERT_TEXTS_BY_KIND and report.votes[i] == UP and monitors[i].service
        )
        state = {**self._warnings_by_agent, report.agent: warnings}
        state = {agent: entries for agent, entries in state.items() if entries and agent in agents}
        if state == self._warnings_by_agent:
            return
        self._warnings_by_agent = state
        for kind, (template, next_step) in _ALERT_TEXTS_BY_KIND.items():
            if error_by_url := {
                url: e for entries in state.values() for k, url, e in sorted(entries) if k == kind
            }:
                urls = sorted(error_by_url)
                # Quote one error, and name only the endpoints that return it.
                if kind == "service-error":
                    urls = [url for url in urls if error_by_url[url] == error_by_url[urls[0]]]
                text = template.format(endpoints=join_limited(urls, 3), error=error_by_url[urls[0]])
                self._alerts.put("info", Kind(kind), _SUBJECT, text, next_step)
            else:
                self._alerts.clear(Kind(kind), _SUBJECT)
