"""Remembers when each check last passed, as far as the agents have reported that."""

from __future__ import annotations

import math

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import Report

REPORTER_AGE_S_MAX = 60.0
"""An agent no longer counts as one that reports passes after this long without a report."""


class ReportedPasses:
    """The start of each monitor's latest passing check by any agent, on the monotonic clock."""

    def __init__(self) -> None:
        self._started_mono_by_monitor: dict[Monitor, float] = {}
        self._reporter_heard_mono = -math.inf

    def add_report(self, report: Report) -> None:
        if report.pass_ages_s is None:
            return
        self._reporter_heard_mono = max(self._reporter_heard_mono, report.produced_mono)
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
        return now_mono < self._reporter_heard_mono + REPORTER_AGE_S_MAX
