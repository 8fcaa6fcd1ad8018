"""Runs the prober's schedule for servers with limiters, which respond with status codes."""

import bisect
import itertools
from collections import Counter

from dnslb.model.balancers.auto_checks.rates import PAGE_S
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from dnslb.sources.prober.scheduling.probe import Check
from dnslb.sources.prober.scheduling.turn_costs import take_redirect_turn
from tests.scorecard.limiters import Limiter
from tests.sources.prober.hosting_sim import A, B, HostingSim
from tests.sources.prober.schedule_sim import TimedResult

HANG = 0
INTERVAL_S_BY_NAME_COUNT = {12: 20.0, 60: 80.0, 300: 320.0, 2000: 2560.0}


def result_of(monitor: Monitor, status: int) -> CheckResult:
    ranges = zip(monitor.expect[::2], monitor.expect[1::2], strict=True)
    if not any(low <= status <= high for low, high in ranges):
        return CheckResult(False, Reason("status", status=status))
    success = HttpSuccess(*PASS_RESULT)
    success.status = status
    success.response = CheckResponse(status, is_expected=True)
    return success


class GuardedSim(HostingSim):
    """``status_by_host`` is what the applications return, and ``limiters`` are in front of them.

    With ``redirects``, the web servers respond to the first request of each check with a redirect.
    """

    def __init__(self, name_count: int, *, redirects: bool = False, **settings) -> None:
        self._redirects = redirects
        self._redirect_wait_s = 0.0
        self.status_by_host = {A: 200, B: 200}
        self.status_by_website: dict[Monitor, int] = {}
        self.limiters: dict[str, Limiter] = {}
        self.request_times: list[float] = []
        """When server A got each request."""
        self.rejection_counts: Counter[str] = Counter()
        interval_s = PAGE_S if name_count <= 10 else INTERVAL_S_BY_NAME_COUNT[name_count]
        super().__init__(name_count=name_count, interval_s=interval_s, **settings)

    def _respond(self, request: Monitor, now: float) -> TimedResult:
        monitor = self._probe.monitor
        if monitor.protocol == "tcp" or monitor in self.faults:
            return super()._respond(request, now)
        limiter_status = self._send(monitor.host, now)
        if self._redirects and not limiter_status:
            probe = self._probe
            turn_at = take_redirect_turn(probe, probe.website, now)
            self._redirect_wait_s = turn_at - now
            limiter_status = self._send(monitor.host, turn_at)
        status = self.status_by_website.get(monitor, self.status_by_host.get(monitor.host, 200))
        status = limiter_status or status
        duration_s = self._redirect_wait_s + 0.01
        return None if status == HANG else (result_of(request, status), duration_s)

    def _start_check(self, check: Check) -> None:
        self._redirect_wait_s = 0.0
        super()._start_check(check)
        self.handles[-1].delayed_s = self._redirect_wait_s

    def _send(self, host: str, at: float) -> int:
        """Count a request, and return the status with which a limiter rejects it, or else 0."""
        if host == A:
            self.request_times.append(at)
        limiter = self.limiters.get(host)
        if limiter is None or limiter.admits(at):
            return 0
        self.rejection_counts[host] += 1
        return limiter.status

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
