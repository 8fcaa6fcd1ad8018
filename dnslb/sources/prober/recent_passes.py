"""Collects the passing checks that the daemon is waiting for, so that a report can list them.

An unchanged up vote does not show that a website has been checked since its server was restarted.
After a forced recheck, the agent therefore reports every pass on that address for a while, also
those of regular checks. At other times, reports stay the same while the votes do.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

import trio

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor

WATCH_S = 30.0
"""How long after a forced recheck the passes on its address are reported."""
KEEP_S = 5.0
"""How long a pass stays in the reports, since a report may be replaced before it is delivered."""
REPORT_GAP_S = 1.0
"""The shortest time between two reports that only new passes make due."""


class RecentPasses:
    """The latest pass of each monitor on the watched addresses. Times are monotonic."""

    def __init__(self) -> None:
        self._watched_until_by_host: dict[str, float] = {}
        # When each passing check started, and until when it is reported.
        self._times_by_monitor: dict[Monitor, tuple[float, float]] = {}
        self._pass_recorded = trio.Event()

    def watch(self, monitors: Iterable[Monitor], now: float) -> None:
        """Report the passes on the addresses of these monitors."""
        watched = {host: at for host, at in self._watched_until_by_host.items() if at > now}
        self._watched_until_by_host = watched | {m.host: now + WATCH_S for m in monitors}

    def record(self, monitor: Monitor, started_at: float, now: float) -> None:
        """Note a passing check, if its address is watched."""
        if now < self._watched_until_by_host.get(monitor.host, now):
            self._times_by_monitor[monitor] = started_at, now + KEEP_S
            self._pass_recorded.set()

    def ages_by_index(self, monitors: MonitorList, now: float) -> dict[int, float]:
        """Return the value of `Report.pass_ages_s`, and forget the passes that are too old."""
        kept = {m: times for m, times in self._times_by_monitor.items() if times[1] > now}
        self._times_by_monitor = kept
        return {
            index: max(now - started_at, 0.0)
            for monitor, (started_at, _) in kept.items()
            if (index := monitors.index_of.get(monitor)) is not None
        }

    async def run(self, request_report: Callable[[], None]) -> None:
        """Request a report whenever there are new passes, until cancelled."""
        while True:
            await self._pass_recorded.wait()
            self._pass_recorded = trio.Event()
            request_report()
            await trio.sleep(REPORT_GAP_S)
