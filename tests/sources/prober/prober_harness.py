"""Runs the prober with scripted check results."""

import contextlib
from collections.abc import AsyncIterator, Callable, Collection, Container
from types import TracebackType
from typing import Self

import trio

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import Report
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, RunningCheck
from dnslb.sources.prober.scheduling.probe import Check
from dnslb.sources.receiver.reason_text import decode_reason
from tests.fake_clock import FakeClock

REFUSED_RESULT = CheckResult(False, decode_reason("connection refused"))
NO_RESPONSE = None


def tcp_monitor(index: int, **options: float) -> Monitor:
    host = f"192.0.{index >> 8}.{index & 255}"
    return Monitor("tcp", host, 80, **options)  # type: ignore[arg-type]


class ProberHarness:
    """The endpoints' responses, which take ``check_duration_s``, and the prober's reports."""

    def __init__(self, *monitors: Monitor) -> None:
        self.monitors = Watchable(MonitorList(monitors))
        self.results_by_monitor: dict[Monitor, CheckResult | None] = {}
        self.check_duration_s = 0.0
        self.check_starts: list[tuple[float, Monitor]] = []
        self.cancel_count = 0
        self.reports: list[Report] = []
        self.report_event = trio.Event()

    async def deliver(self, report: Report) -> None:
        await trio.lowlevel.checkpoint()
        self.reports.append(report)
        self.report_event.set()
        self.report_event = trio.Event()

    @property
    def last_report(self) -> Report:
        return self.reports[-1]

    @contextlib.asynccontextmanager
    async def run_prober(self, **options: float) -> AsyncIterator[Prober]:
        prober = Prober(
            "fra-1",
            clock=FakeClock(),
            open_backend=lambda nursery, _, wake: FakeCheckRunner(self, nursery, wake),
            concurrency=1000,
            **options,  # type: ignore[arg-type]
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(prober.run, self.deliver, self.monitors)
            yield prober
            nursery.cancel_scope.cancel()


class FakeRunningCheck:
    def __init__(self, harness: ProberHarness) -> None:
        self.harness = harness
        self.is_finished = False
        self.delayed_s = 0.0
        self.failure_so_far = None
        self.is_connected = False

    def cancel(self) -> None:
        self.harness.cancel_count += not self.is_finished
        self.is_finished = True


class FakeCheckRunner:
    """A fake `CheckRunner` that takes its results from a `ProberHarness`."""

    idle_count = backlog = 0
    is_busy = False

    def __init__(
        self, harness: ProberHarness, nursery: trio.Nursery, wake: Callable[[], None]
    ) -> None:
        self._harness = harness
        self._nursery = nursery
        self._wake = wake
        self._results: list[tuple[Check, FakeRunningCheck, CheckResult]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        pass

    def start(
        self, key: Check, monitor: Monitor, names: Collection[str] = ()
    ) -> RunningCheck | CheckResult:
        monitor = key.probe.monitor  # A request with a query is in no list.
        self._harness.check_starts.append((trio.current_time(), monitor))
        result = self._harness.results_by_monitor.get(monitor, PASS_RESULT)
        if result is not None and self._harness.check_duration_s == 0:
            return result
        handle = FakeRunningCheck(self._harness)
        if result is not None:
            self._nursery.start_soon(self._finish_check, key, handle, result)
        return handle

    async def _finish_check(
        self, check: Check, handle: FakeRunningCheck, result: CheckResult
    ) -> None:
        await trio.sleep(self._harness.check_duration_s)
        self._results.append((check, handle, result))
        self._wake()

    async def explain(self, *_: object, has_passed: bool, pace: object) -> str:
        raise AssertionError("these checks get no answers")

    async def wait(self) -> None:
        await trio.sleep_forever()

    def retain(self, places: Container[tuple[str, int]], is_current: object) -> None:
        pass

    def collect(self) -> list[tuple[Check, CheckResult]]:
        results = [
            (check, result) for check, handle, result in self._results if not handle.is_finished
        ]
        for _, handle, _ in self._results:
            handle.is_finished = True
        self._results.clear()
        return results
