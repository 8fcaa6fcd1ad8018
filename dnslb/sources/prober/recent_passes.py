"""Collects the passing checks that the daemon needs to know of, so that a report can list them.

An unchanged up vote does not show when a website was last checked. That matters in two cases:

- After a forced recheck, the daemon waits for the results from a restarted server. For a while,
  every pass on that address makes a report due, also those of regular checks.
- During an outage, a name that passes and then fails needs a page of its own. The passes on an
  address that has a failed check therefore go into the next report, but make none due. A check
  that fails has its last pass listed too, since the daemon may have missed that.

While all checks pass, reports stay the same.
"""

import math
from collections.abc import Callable, Iterable

import trio

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN

WATCH_S = 30.0
"""How long after a forced recheck the passes on its address are reported."""
KEEP_S = 5.0
"""How long a pass stays in the reports, since a report may be replaced before it is delivered."""
REPORT_GAP_S = 1.0
"""The shortest time between two reports that only new passes make due."""


class RecentPasses:
    """The latest pass of each monitor on the watched or failing addresses. Times are monotonic."""

    def __init__(self) -> None:
        self._watched_until_by_host: dict[str, float] = {}
        self._failing_hosts: set[str] = set()
        # When each passing check started, and until when it is reported (infinity at first).
        self._times_by_monitor: dict[Monitor, tuple[float, float]] = {}
        self._pass_recorded = trio.Event()

    def watch(self, monitors: Iterable[Monitor], now: float) -> None:
        """Report the passes on the addresses of these monitors."""
        watched = {host: at for host, at in self._watched_until_by_host.items() if at > now}
        self._watched_until_by_host = watched | {m.host: now + WATCH_S for m in monitors}

    def set_votes(self, monitors: MonitorList, votes: bytes) -> None:
        """Report the passes on the addresses that have a down vote among these."""
        pairs = zip(monitors.monitors, votes, strict=True) if DOWN in votes else ()
        self._failing_hosts = {monitor.host for monitor, vote in pairs if vote == DOWN}

    def record(self, monitor: Monitor, started_at: float, now: float) -> None:
        """Note a passing check, if its address is watched or failing."""
        is_watched = now < self._watched_until_by_host.get(monitor.host, now)
        if is_watched or monitor.host in self._failing_hosts:
            self._times_by_monitor[monitor] = started_at, math.inf
        if is_watched:
            self._pass_recorded.set()

    def record_failure(self, monitor: Monitor, passed_at: float) -> None:
        """Note a check that has just been voted down, and when its last pass ended."""
        # Only the end of that pass is known. Too late a start would satisfy a waiting command.
        self._times_by_monitor.setdefault(monitor, (passed_at - monitor.timeout_s, math.inf))

    def ages_by_index(self, monitors: MonitorList, now: float) -> dict[int, float]:
        """Return the value of `Report.pass_ages_s`, and forget the passes that are too old."""
        self._times_by_monitor = {
            monitor: (started_at, min(kept_until, now + KEEP_S))
            for monitor, (started_at, kept_until) in self._times_by_monitor.items()
            if kept_until > now
        }
        return {
            index: max(now - started_at, 0.0)
            for monitor, (started_at, _) in self._times_by_monitor.items()
            if (index := monitors.index_of.get(monitor)) is not None
        }

    async def run(self, request_report: Callable[[], None]) -> None:
        """Request a report whenever there are new passes, until cancelled."""
        while True:
            await self._pass_recorded.wait()
            self._pass_recorded = trio.Event()
            request_report()
            await trio.sleep(REPORT_GAP_S)
