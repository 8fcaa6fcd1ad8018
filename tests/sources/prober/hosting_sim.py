"""Runs the prober's schedule for two servers that host many names, in simulated time."""

import heapq
from collections.abc import Iterable

from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.auto_checks.rates import WEBSITE_REQUESTS_PER_S
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import UNKNOWN
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult
from dnslb.sources.prober.scheduling.probe import Check
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.schedule_sim import ScheduleSim, TimedResult, monitor_list

A, B = "192.0.2.1", "192.0.2.2"
TURN_S = 1 / WEBSITE_REQUESTS_PER_S
HTTPS = AutoCheck("https", 443)
BAD_GATEWAY = CheckResult(False, Reason("status", status=502))
UNAVAILABLE = CheckResult(False, Reason("status", status=503))


class Application:
    """Workers that serve one request at a time each, even if the client has given up."""

    def __init__(self, worker_count: int, page_s: float) -> None:
        self.in_flight_peak = 0
        self._page_s = page_s
        self._free_times = [0.0] * worker_count
        self._end_times: list[float] = []

    def respond(self, now: float) -> TimedResult:
        ends_at = max(now, self._free_times[0]) + self._page_s
        heapq.heapreplace(self._free_times, ends_at)
        self._end_times = [at for at in (*self._end_times, ends_at) if at > now + 1e-6]
        self.in_flight_peak = max(self.in_flight_peak, len(self._end_times))
        return PASS_RESULT, ends_at - now


class HostingSim(ScheduleSim):
    """``port``, ``pages``, ``options`` and ``application`` belong to server A.

    If ``check`` is None, the names have their detection checks.
    """

    def __init__(
        self,
        options_path: str = "",
        check: AutoCheck | None = HTTPS,
        *,
        name_count: int = 300,
        interval_s: float = 320.0,
        ipv6_addresses: tuple[str, ...] = (),
        memory: WebsiteMemory | None = None,
        **settings: object,
    ) -> None:
        servers = [
            template_endpoint(f"s{n}.example.org", address, "/", interval_s=interval_s, **settings)
            for n in range(name_count)
            for address in (A, B, *ipv6_addresses)
        ]
        if check is None:
            checks = checks_before_detection(servers)
            endpoints = [*checks.checks, *checks.detection_only]
        else:
            endpoints = [e for server in servers for e in expand_check(server, check, options_path)]
        monitors = dict.fromkeys(endpoint.monitor for endpoint in endpoints)
        self.port = Monitor("tcp", A, (check or HTTPS).port, kind="port")
        self.pages = [m for m in monitors if m.host == A and m.path == "/"]
        self.options = [m for m in monitors if m.host == A and m.path == "/app"]
        self.other_pages = [m for m in monitors if m.host == B and m.path == "/"]
        self.faults: dict[Monitor, TimedResult] = {}
        self.application: Application | None = None
        # These pages fail for 0.9 s after each pass; the value is the time of that pass.
        self.rate_limited: dict[Monitor, float] = {}
        self.rate_limit_result = UNAVAILABLE
        super().__init__(
            monitor_list(*monitors),
            self._respond,
            accepts_connections=True,
            memory=memory,
        )

    def _start_check(self, check: Check) -> None:
        self._probe = check.probe
        super()._start_check(check)

    def _respond(self, request: Monitor, now: float) -> TimedResult:
        monitor = self._probe.monitor  # A request with a query is in no list.
        if monitor in self.faults:
            return self.faults[monitor]
        if monitor in self.rate_limited:
            if now < self.rate_limited[monitor] + 0.9:
                return self.rate_limit_result, 0.01
            self.rate_limited[monitor] = now
        if self.application and monitor.host == A and monitor.protocol != "tcp":
            return self.application.respond(now)
        return PASS_RESULT, 0.01

    def fail(self, monitors: Iterable[Monitor], result: CheckResult = BAD_GATEWAY) -> None:
        self.faults = dict.fromkeys(monitors, (result, 0.01))

    def restart_server(self) -> None:
        """Refuse all connections for two seconds, and then remove all faults."""
        self.fail([self.port, *self.pages, *self.options], CheckResult(False, REFUSED))
        self.run(2)
        self.faults = {}

    def recheck(self, monitors: Iterable[Monitor]) -> None:
        for monitor in monitors:
            self.schedule.rechecks.recheck(monitor, self.now)

    def run(self, seconds: float) -> HostingSim:
        """Run for a while, and count only the requests of that time."""
        self.start_times_by_monitor.clear()
        self.run_until(self.now + seconds)
        return self

    def started(self) -> HostingSim:
        """Run until every check has a result that has been reported."""
        while UNKNOWN in self.reports[-1][1]:
            self.run(1)
            assert self.now < 3600
        return self

    def request_count(self, monitors: Iterable[Monitor]) -> int:
        return sum(len(self.start_times_by_monitor.get(monitor, ())) for monitor in monitors)

    def pages_by_due_time(self) -> list[Monitor]:
        return sorted(self.pages, key=lambda page: self.schedule.probes[page].due_at)

    def reported(self, monitors: Iterable[Monitor]) -> set[int]:
        _, votes, _ = self.reports[-1]
        return {votes[self.schedule.probes[monitor].index] for monitor in monitors}

    def ever_reported(self, monitors: Iterable[Monitor]) -> set[int]:
        indexes = [self.schedule.probes[monitor].index for monitor in monitors]
        return {votes[index] for _, votes, _ in self.reports for index in indexes}
