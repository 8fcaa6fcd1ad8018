"""Fires a notice for ``exec`` checks that keep exiting with 1.

That code is a warning from a Nagios plugin, and counts as healthy. From most other programs, it
means a failure.
"""

from __future__ import annotations

from collections.abc import Collection

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import UP, Report
from dnslb.ports import Alerts

_SUBJECT = "exec checks"
_INTERVALS_MIN = 2
"""For how many check intervals the exit code must last, so that a single one raises nothing."""


class ExecWarningAlerter:
    """Keeps one notice for all endpoints whose command keeps exiting with 1 on any agent."""

    def __init__(self, alerts: Alerts) -> None:
        self._alerts = alerts
        # For each agent, the monotonic time since which each command has exited with 1.
        self._since_by_agent: dict[str, dict[Monitor, float]] = {}
        self._reported_hosts: set[str] = set()

    def add_report(self, report: Report, agents: Collection[str]) -> None:
        """Update the notice from a report, and forget agents that are not in ``agents``."""
        now_mono = report.arrived_mono
        monitors = report.monitors.monitors
        earlier = self._since_by_agent.get(report.agent, {})
        self._since_by_agent[report.agent] = {
            monitors[index]: earlier.get(monitors[index], now_mono)
            for index, reason in report.reasons.items()
            if reason.kind == "warning" and report.votes[index] == UP
        }
        for agent in self._since_by_agent.keys() - agents:
            del self._since_by_agent[agent]
        hosts = {
            monitor.host
            for since_by_monitor in self._since_by_agent.values()
            for monitor, since_mono in since_by_monitor.items()
            if now_mono - since_mono >= _INTERVALS_MIN * monitor.interval_s
        }
        if hosts != self._reported_hosts:
            self._reported_hosts = hosts
            self._update_notice()

    def _update_notice(self) -> None:
        if not self._reported_hosts:
            self._alerts.clear(Kind.SERVICE_ERROR, _SUBJECT)
            return
        text = (
            f"the exec check of {join_limited(sorted(self._reported_hosts), 3)} keeps exiting "
            "with 1, which counts as healthy unless dead-codes lists it"
        )
        next_step = "if the command exits with 1 when the server is down, set dead-codes = [1]"
        self._alerts.put("info", Kind.SERVICE_ERROR, _SUBJECT, text, next_step)
