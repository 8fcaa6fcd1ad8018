"""Supplies `Report.error_counts`, without scanning all checks for every report."""

import math
from collections.abc import Mapping

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.views.error_counts import count_errors
from dnslb.model.votes.server_errors import ErrorCount
from dnslb.sources.prober.scheduling.schedule import CheckScheduler

RECOUNT_INTERVAL_S = 5.0


class ErrorCounter:
    """Counts the recent HTTP 5xx responses again once the counts are `RECOUNT_INTERVAL_S` old."""

    def __init__(self) -> None:
        self._monitors: MonitorList | None = None
        self._counted_mono = -math.inf
        self._counts: Mapping[int, ErrorCount] = {}

    def counts_by_index(
        self, schedule: CheckScheduler, now_mono: float
    ) -> Mapping[int, ErrorCount]:
        monitors = schedule.monitors
        if monitors is not self._monitors or now_mono >= self._counted_mono + RECOUNT_INTERVAL_S:
            self._monitors = monitors
            self._counted_mono = now_mono
            self._counts = {
                monitors.index_of[monitor]: count
                for port_monitors in monitors.on_ports_of(schedule.intermittent_monitors())
                for monitor, count in count_errors(port_monitors, schedule.recent_checks).items()
            }
        return self._counts
