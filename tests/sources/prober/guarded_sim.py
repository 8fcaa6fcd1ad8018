"""Runs the prober's schedule for servers with limiters, which respond with status codes."""

from __future__ import annotations

import bisect
import itertools
from collections import Counter
from types import SimpleNamespace

from dnslb.model.balancers.auto_checks import PAGE_S
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.scorecard.limiters import Limiter
from tests.sources.prober.hosting_sim import A, B, HostingSim
from tests.sources.prober.schedule_sim import TimedResult

HANG = 0
INTERVAL_S_BY_NAME_COUNT = {1: PAGE_S, 8: PAGE_S, 12: 20.0, 60: 80.0, 300: 320.0, 2000: 2560.0}


def result_of(monitor: Monitor, status: int) -> CheckResult:
    ranges = zip(monitor.expect[::2], monitor.expect[1::2], strict=True)
    if not any(low <= status <= high for low, high in ranges):
        return CheckResult(False, Reason("status", status=status))
    success = HttpSuccess(*PASS_RESULT)
    success.status = status
    success.response = SimpleNamespace(origin_sign=None)
    return success


class GuardedSim(HostingSim):
    """``status_by_host`` is what the applications return, and ``limiters`` are in front of them."""

    def __init__(self, name_count: int, **settings) -> None:
        self.status_by_host = {A: 200, B: 200}
        self.status_by_website: dict[Monitor, int] = {}
        self.limiters: dict[str, Limiter] = {}
        self.request_times: list[float] = []
        """When server A got each request."""
        self.rejection_counts: Counter[str] = Counter()
        interval_s = INTERVAL_S_BY_NAME_COUNT[name_count]
        super().__init__(name_count=name_count, interval_s=interval_s, **settings)

    def _respond(self, monitor: Monitor, now: float) -> TimedResult:
        if monitor.protocol == "tcp" or monitor in self.faults:
            return super()._respond(monitor, now)
        if monitor.host == A:
            self.request_times.append(now)
        status = self.status_by_website.get(monitor, self.status_by_host.get(monitor.host, 200))
        limiter = self.limiters.get(monitor.host)
        if limiter is not None and not limiter.admits(now):
            self.rejection_counts[monitor.host] += 1
            status = limiter.status
        return None if status == HANG else (result_of(monitor, status), 0.01)

    def peak_requests(self, window_s: float) -> int:
        times = self.request_times
        return max(bisect.bisect_left(times, at + window_s) - n for n, at in enumerate(times))

    def longest_pause_s(self) -> float:
        return max(later - earlier for earlier, later in itertools.pairwise(self.request_times))

    def forget_history(self) -> None:
        self.request_times.clear()
        del self.reports[:-1]

    def reasons(self, monitors: list[Monitor]) -> set[Reason | None]:
        return {self.schedule.probes[monitor].vote.reason for monitor in monitors}
