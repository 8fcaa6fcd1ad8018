"""The real prober and controller on a machine that stalls repeatedly.

Each seed determines how long and how often the machine stalls, and whether packets are lost
meanwhile. No healthy endpoint is ever reported down, and failed ones are withdrawn.
"""

import random
from collections.abc import Callable, Collection, Container
from dataclasses import dataclass
from types import TracebackType
from typing import NamedTuple, Self

import pytest
import trio
from trio.testing import MockClock

from dnslb.decide.events_and_actions import DeadlineReached, LoopStalled, ReportArrived
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, LONG_STALL_S, STALL_THRESHOLD_S, Report
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, RunningCheck
from dnslb.sources.prober.scheduling.probe import Check
from dnslb.sources.receiver.reason_text import decode_reason
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.fake_clock import FakeClock

NAME = "www.example.org"
FAST_IP, SLOW_IP, REFUSING_IP, HUNG_IP = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
HEALTHY_IPS, FAILING_IPS = (FAST_IP, SLOW_IP), (REFUSING_IP, HUNG_IP)
REFUSED_RESULT = CheckResult(False, decode_reason("connection refused"))
RETRANSMIT_TIMEOUT_S = 1.0
RUN_TIME_S_MAX = 7.0
"""Two checks of an unresponsive endpoint, each with the extra second that a stall grants."""


class StallPattern(NamedTuple):
    """The ranges of seconds for which the machine runs, and for which it then stalls."""

    run_range_s: tuple[float, float]
    stall_range_s: tuple[float, float]
    loses_packets: bool = False


STALL_PATTERNS = {
    "short of CPU": StallPattern((0.0, 0.3), (0.05, 0.5)),
    "always busy": StallPattern((0.0, 0.001), (0.11, 0.4)),
    "every 0.3 s": StallPattern((0.2, 0.4), (0.15, 1.9)),
    "suspended": StallPattern((4.0, 9.0), (2.0, 40.0)),
    "long and often": StallPattern((1.5, 3.0), (2.0, 6.0)),
    "hardly ever awake": StallPattern((0.2, 0.9), (2.0, 6.0)),
    "moved to another host": StallPattern((4.0, 9.0), (0.1, 5.0), loses_packets=True),
}


@dataclass(eq=False)
class FakeRunningCheck:
    is_cancelled: bool = False
    delayed_s: float = 0.0
    failure_so_far: None = None
    is_connected: bool = False

    def cancel(self) -> None:
        self.is_cancelled = True


class MultiStepCheckRunner:
    """Checks that, like http, have several steps, each of which needs the process to be running."""

    idle_count = backlog = 0
    is_busy = False

    def __init__(
        self, nursery: trio.Nursery, wake: Callable[[], None], instance: StallingInstance
    ) -> None:
        self._nursery = nursery
        self._wake = wake
        self._instance = instance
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
        self, key: Check, monitor: Monitor, names: Collection[str]
    ) -> RunningCheck | CheckResult:
        handle = FakeRunningCheck()
        is_down = self._instance.has_failed_endpoints and monitor.host in FAILING_IPS
        if not (is_down and monitor.host == HUNG_IP):
            result = REFUSED_RESULT if is_down else PASS_RESULT
            self._nursery.start_soon(self._finish_check, key, handle, result)
        return handle

    async def _finish_check(
        self, check: Check, handle: FakeRunningCheck, result: CheckResult
    ) -> None:
        step_count, step_s = (4, 0.15) if check.probe.monitor.host == SLOW_IP else (1, 0.002)
        for _ in range(step_count):
            sent_at = trio.current_time()
            loss_count = -1
            while loss_count != self._instance.packet_loss_count:
                loss_count = self._instance.packet_loss_count
                await trio.sleep(step_s)
                if loss_count != self._instance.packet_loss_count:
                    await trio.sleep_until(sent_at + RETRANSMIT_TIMEOUT_S)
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
            (check, result) for check, handle, result in self._results if not handle.is_cancelled
        ]
        self._results.clear()
        return results


class StallingInstance:
    """One instance with its own checks, on a machine that stalls.

    ``run_time_s`` is its running time since the endpoints failed, plus a little for each stall.
    """

    def __init__(self, stall_pattern: StallPattern, seed: int, clock: MockClock) -> None:
        self._stall_pattern = stall_pattern
        self._rng = random.Random(seed)
        self._mock_clock = clock
        self._clock = FakeClock()
        self.sim = ControllerSim(
            settings(make_balancer(NAME, *HEALTHY_IPS, *FAILING_IPS), agents=("a1",))
        )
        self.has_failed_endpoints = False
        self.packet_loss_count = 0
        self.run_time_s = 0.0
        self._prober = Prober(
            "a1",
            clock=self._clock,
            concurrency=100,
            open_backend=lambda nursery, _, wake: MultiStepCheckRunner(nursery, wake, self),
        )

    async def run(self) -> None:
        self.sim.now = self._clock.now()
        self.sim.start()
        monitors = Watchable(self.sim.settings.monitors)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._prober.run, self._deliver, monitors)
            nursery.start_soon(self._fire_deadlines)
            while self.sim.dns(NAME) != (*HEALTHY_IPS, *FAILING_IPS):
                await self._run_then_stall()
            self.has_failed_endpoints = True
            while self.sim.dns(NAME) != HEALTHY_IPS:
                assert self.run_time_s < RUN_TIME_S_MAX, (
                    f"{self.sim.dns(NAME)} after {self.run_time_s} s"
                )
                await self._run_then_stall()
            for _ in range(20):
                await self._run_then_stall()
                assert self.sim.dns(NAME) == HEALTHY_IPS
            nursery.cancel_scope.cancel()

    async def _run_then_stall(self) -> None:
        """Alternate between running and stalling."""
        run_s = self._rng.uniform(*self._stall_pattern.run_range_s)
        await trio.sleep(run_s)
        stalled_s = self._rng.uniform(*self._stall_pattern.stall_range_s)
        self._mock_clock.jump(stalled_s)
        self.packet_loss_count += self._stall_pattern.loses_packets
        if stalled_s > STALL_THRESHOLD_S:
            if stalled_s >= LONG_STALL_S:
                self._prober.discard_in_flight()
            self._feed(LoopStalled(stalled_s, self._clock.now().mono))
        self.run_time_s += (run_s + min(stalled_s, 0.05)) * self.has_failed_endpoints
        assert set(HEALTHY_IPS) <= set(self.sim.dns(NAME)) or not self.has_failed_endpoints

    async def _deliver(self, report: Report) -> None:
        await trio.lowlevel.checkpoint()
        votes = zip(report.monitors.monitors, report.votes, strict=True)
        down_hosts = {monitor.host for monitor, vote in votes if vote == DOWN}
        assert down_hosts <= (set(FAILING_IPS) if self.has_failed_endpoints else set())
        self._feed(ReportArrived(report))

    async def _fire_deadlines(self) -> None:
        while True:
            due_mono = self.sim.controller.deadline()
            with trio.move_on_after(0.5):
                await trio.sleep_until(trio.current_time() + 0.5 if due_mono is None else due_mono)
            self._feed(DeadlineReached())

    def _feed(self, event: LoopStalled | ReportArrived | DeadlineReached) -> None:
        self.sim.now = self._clock.now()
        self.sim.feed(event)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [*range(2), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 10))]
)
@pytest.mark.parametrize("pattern_name", STALL_PATTERNS)
async def test_stalls_neither_cause_nor_indefinitely_delay_withdrawals(
    pattern_name: str, seed: int, mock_clock: MockClock
) -> None:
    """Rule 3.2 of `checks.md`."""
    mock_clock.autojump_threshold = 0
    await StallingInstance(STALL_PATTERNS[pattern_name], seed, mock_clock).run()
