"""Remembers when each check last passed, as far as the agents have reported that."""

import math

from dnslb.incidents.website_results import ReportedResult
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import UP, Report

REPORTER_AGE_S_MAX = 60.0
"""An agent no longer counts as one that reports passes after this long without a report."""


class _Reporter:
    """The latest report of an agent that lists passes, and when each of its votes changed."""

    def __init__(self, report: Report) -> None:
        self.report = report
        self._first_heard_mono = report.produced_mono
        self._changed_mono_by_index: dict[int, float] = {}

    def add_report(self, report: Report) -> None:
        """Take the agent's next report, which must have the same monitors."""
        if report.votes != self.report.votes:
            pairs = enumerate(zip(report.votes, self.report.votes, strict=True))
            changed = (index for index, (vote, old_vote) in pairs if vote != old_vote)
            self._changed_mono_by_index |= dict.fromkeys(changed, report.produced_mono)
        self.report = report

    def not_up_since_mono(self, monitor: Monitor, now_mono: float) -> float:
        """Return this agent's value for `ReportedResult.not_up_since_mono`."""
        index = self.report.monitors.index_of.get(monitor)
        if index is None or now_mono >= self.report.produced_mono + REPORTER_AGE_S_MAX:
            return -math.inf
        if self.report.votes[index] == UP:
            return math.inf
        return self._changed_mono_by_index.get(index, self._first_heard_mono)


class ReportedPasses:
    """The start of each monitor's latest passing check by any agent, on the monotonic clock."""

    def __init__(self) -> None:
        self._started_mono_by_monitor: dict[Monitor, float] = {}
        self._reporters_by_agent: dict[str, _Reporter] = {}

    def add_report(self, report: Report) -> None:
        if report.pass_ages_s is None:
            return
        reporter = self._reporters_by_agent.get(report.agent)
        if reporter is None or reporter.report.monitors != report.monitors:
            self._reporters_by_agent[report.agent] = _Reporter(report)
        elif report.produced_mono >= reporter.report.produced_mono:
            reporter.add_report(report)
        for index, age_s in report.pass_ages_s.items():
            monitor = report.monitors.monitors[index]
            if not self.has_passed_since(monitor, started_mono := report.produced_mono - age_s):
                self._started_mono_by_monitor[monitor] = started_mono

    def retain(self, monitors: MonitorList) -> None:
        """Forget the monitors that are not in this list."""
        passes = self._started_mono_by_monitor.items()
        self._started_mono_by_monitor = {m: at for m, at in passes if m in monitors.index_of}

    def has_passed_since(self, monitor: Monitor, since_mono: float) -> bool:
        """Return whether a check that started at that time or later has passed."""
        if monitor.protocol == "none":  # It is healthy by definition, and never checked.
            return True
        return self._started_mono_by_monitor.get(monitor, -math.inf) >= since_mono

    def has_reporter(self, now_mono: float) -> bool:
        """Return whether any agent reports passes. Those with the legacy format cannot."""
        reports = (reporter.report for reporter in self._reporters_by_agent.values())
        return any(now_mono < report.produced_mono + REPORTER_AGE_S_MAX for report in reports)

    def result(self, monitor: Monitor, now_mono: float) -> ReportedResult:
        """Return what the agents that list passes have reported about a check."""
        times = (r.not_up_since_mono(monitor, now_mono) for r in self._reporters_by_agent.values())
        passed_mono = self._started_mono_by_monitor.get(monitor, -math.inf)
        return ReportedResult(passed_mono, max(times, default=-math.inf))
