"""Raises alerts for the TLS certificates of endpoints and of checks that expire soon."""

from collections.abc import Collection, Mapping
from datetime import UTC, datetime

from dnslb.advice.check_failures import client_cert_expiry_warning
from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_by
from dnslb.model.votes.health import Report
from dnslb.ports import Alerts
from dnslb.sources.prober.checks.web.request_target import server_name

EXPIRY_KIND = Kind.CERTIFICATE_EXPIRES
ALERTS_MAX = 20
_NEXT_STEP = (
    "renew the certificate, reload the server, and check why automatic renewal did not run; if the "
    "server's own certificate is valid for longer, replace its intermediate or root certificate"
)


class CertificateExpiryAlerter:
    """Keeps one alert per certificate expiry date, since many endpoints may share a certificate."""

    def __init__(self, alerts: Alerts) -> None:
        self._alerts = alerts
        self._expiries_by_agent: dict[str, Mapping[Monitor, float]] = {}
        self._expiry_dates: frozenset[str] = frozenset()
        self._own_expiries_by_path: Mapping[str, float] = {}

    def set_client_expiries(self, expiries_by_path: Mapping[str, float]) -> None:
        """Update the alerts for this instance's client certificates, given by path."""
        if expiries_by_path == self._own_expiries_by_path:
            return
        for path in self._own_expiries_by_path.keys() - expiries_by_path.keys():
            self._alerts.clear(EXPIRY_KIND, path)
        self._own_expiries_by_path = expiries_by_path
        for path, expires_wall in expiries_by_path.items():
            message = client_cert_expiry_warning(path, expires_wall)
            self._alerts.put("warning", EXPIRY_KIND, path, message, "renew the client certificate")

    def add_report(self, report: Report, agents: Collection[str]) -> None:
        """Update the alerts from a health report.

        Data from agents that are not in ``agents`` is dropped.
        """
        if not report.has_all_results:
            # Wait for a complete report, because a newly started agent has not seen all
            # certificates yet.
            return
        by_agent = {
            name: expiries for name, expiries in self._expiries_by_agent.items() if name in agents
        }
        by_agent.pop(report.agent, None)
        if report.cert_expiries and report.agent in agents:
            monitors = report.monitors.monitors
            by_agent[report.agent] = {monitors[i]: ts for i, ts in report.cert_expiries.items()}
        if by_agent != self._expiries_by_agent:
            self._expiries_by_agent = by_agent
            self._update_alerts()

    def _update_alerts(self) -> None:
        expiries: dict[Monitor, float] = {}
        for agent_expiries in self._expiries_by_agent.values():
            for monitor, ts in agent_expiries.items():
                expiries[monitor] = min(ts, expiries.get(monitor, ts))
        by_day: dict[str, list[Monitor]] = {}
        for monitor in sorted(expiries, key=lambda m: (expiries[m], _label(m), m.host)):
            day = datetime.fromtimestamp(expiries[monitor], UTC).date().isoformat()
            by_day.setdefault(day, []).append(monitor)
        days = list(by_day)[:ALERTS_MAX]
        for day in self._expiry_dates.difference(days):
            self._alerts.clear(EXPIRY_KIND, day)
        self._expiry_dates = frozenset(days)
        for day in days:
            message = f"the certificate chain of {_describe_owners(by_day[day])} expires on {day}"
            self._alerts.put("warning", EXPIRY_KIND, day, message, _NEXT_STEP)


def _label(monitor: Monitor) -> str:
    """Return the website whose certificate a check requests, or its URL if it sends no name."""
    name = server_name(monitor)
    return monitor.url if name == monitor.host else name


def _describe_owners(monitors: Collection[Monitor]) -> str:
    """List the websites with their addresses, and the URLs of the checks that send no name."""
    owners = []
    for label, checks in group_by(monitors, _label).items():
        hosts = list(dict.fromkeys(check.host for check in checks if label != check.url))
        owners.append(f"{label} (at {join_limited(hosts, 2)})" if hosts else label)
    return join_limited(owners, 3)
