"""Raises alerts for the TLS certificates of endpoints and of checks that expire soon."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from datetime import UTC, datetime

from dnslb.advice.check_failures import client_certificate_expiry
from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.model.votes.health import Report
from dnslb.ports import Alerts

EXPIRY_KIND = Kind.CERTIFICATE_EXPIRES
ALERTS_MAX = 20
_NEXT_STEP = "renew the certificate, reload the server, and check why automatic renewal did not run"


class ExpiringCertificates:
    """Keeps one alert per certificate expiry date, since many endpoints may share a certificate."""

    def __init__(self, alerts: Alerts) -> None:
        self._alerts = alerts
        self._expiries_by_agent: dict[str, Mapping[str, float]] = {}
        self._expiry_dates: frozenset[str] = frozenset()
        self._own_expiries: Mapping[str, float] = {}

    def set_own_expiries(self, expiries: Mapping[str, float]) -> None:
        """Update the alerts for this instance's client certificates, given by path."""
        if expiries == self._own_expiries:
            return
        for path in self._own_expiries.keys() - expiries.keys():
            self._alerts.clear(EXPIRY_KIND, path)
        self._own_expiries = expiries
        for path, expires_wall in expiries.items():
            sentence = client_certificate_expiry(path, expires_wall)
            self._alerts.put("warning", EXPIRY_KIND, path, sentence, "renew the client certificate")

    def add_report(self, report: Report, agents: Collection[str]) -> None:
        """Update the alerts from a health report.

        Data from agents that are not in ``agents`` is dropped.
        """
        if not report.complete:
            # Wait for a complete report, because a newly started agent has not seen all
            # certificates yet.
            return
        by_agent = {
            name: expiries for name, expiries in self._expiries_by_agent.items() if name in agents
        }
        by_agent.pop(report.agent, None)
        if report.expiring and report.agent in agents:
            monitors = report.monitors.monitors
            by_agent[report.agent] = {monitors[i].url: time for i, time in report.expiring.items()}
        if by_agent != self._expiries_by_agent:
            self._expiries_by_agent = by_agent
            self._update_alerts()

    def _update_alerts(self) -> None:
        expiries: dict[str, float] = {}
        for agent_expiries in self._expiries_by_agent.values():
            for url, time in agent_expiries.items():
                expiries[url] = min(time, expiries.get(url, time))
        by_day: dict[str, list[str]] = {}
        for url, time in sorted(expiries.items(), key=lambda item: (item[1], item[0])):
            by_day.setdefault(datetime.fromtimestamp(time, UTC).date().isoformat(), []).append(url)
        days = list(by_day)[:ALERTS_MAX]
        for day in self._expiry_dates.difference(days):
            self._alerts.clear(EXPIRY_KIND, day)
        self._expiry_dates = frozenset(days)
        for day in days:
            sentence = f"the certificate of {join_limited(by_day[day], 3)} expires on {day}"
            self._alerts.put("warning", EXPIRY_KIND, day, sentence, _NEXT_STEP)
