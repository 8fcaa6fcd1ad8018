"""Keeps the counts of HTTP 5xx that other agents report, for an instance that runs no checks.

An agent does not know about drains and maintenance. So the errors that a check gains during such
planned work are subtracted, until they have left the agent's window.
"""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from dnslb.model.checks.monitor import Monitor
from dnslb.model.state.decision_settings import Settings
from dnslb.model.votes.health import Report
from dnslb.model.votes.server_errors import WINDOW_S, ErrorCount

type CountsByAgent = Mapping[str, Mapping[Monitor, ErrorCount]]


class _PlannedErrors(NamedTuple):
    errors: int
    expires_mono: float


class ReportedErrors:
    """The error counts in each agent's latest report."""

    def __init__(self, clock_mono: Callable[[], float]) -> None:
        self._clock_mono = clock_mono
        self._reports: dict[str, Report] = {}
        self._planned: dict[tuple[str, Monitor], _PlannedErrors] = {}
        self._last_counts: CountsByAgent = {}

    def add_report(self, report: Report) -> None:
        last_report = self._reports.get(report.agent)
        if last_report is None or report.produced_mono >= last_report.produced_mono:
            self._reports[report.agent] = report

    def by_agent(self, settings: Settings, is_planned: Callable[[Monitor], bool]) -> CountsByAgent:
        """Return the counts of each agent that can count, which a Go agent cannot.

        An agent that is not reporting has no errors, so that a minority never decides alone.
        """
        now_mono = self._clock_mono()
        self._reports = {a: r for a, r in self._reports.items() if a in settings.agents}
        self._planned = {k: p for k, p in self._planned.items() if now_mono < p.expires_mono}
        counts_by_agent: dict[str, dict[Monitor, ErrorCount]] = {}
        for agent in settings.agents:
            report = self._reports.get(agent)
            if report is not None and report.error_counts is None:
                continue
            counts = counts_by_agent[agent] = {}
            if report is None or now_mono - report.produced_mono > settings.report_max_age_s:
                continue
            for index, count in (report.error_counts or {}).items():
                monitor = report.monitors.monitors[index]
                if is_planned(monitor):
                    earlier = self._last_counts.get(agent, {}).get(monitor, ErrorCount(0, 0))
                    gained = max(count.errors - earlier.errors, 0)
                    expires_mono = now_mono + max(WINDOW_S, monitor.interval_s)
                    self._planned[agent, monitor] = _PlannedErrors(gained, expires_mono)
                planned = self._planned.get((agent, monitor))
                errors = count.errors - (planned.errors if planned else 0)
                if errors > 0:
                    counts[monitor] = count._replace(errors=errors)
        self._last_counts = counts_by_agent
        return counts_by_agent
