"""Agents share failures, so all of them recheck an endpoint as soon as one sees it fail."""

import random
import statistics
from collections.abc import Sequence
from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.health_sources import RECHECKS_MAX, NewFailureDetector
from dnslb.decide.health.votes import count_votes
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UNCOMPARED, UP, Report
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.result import CheckResult
from tests.reasons import decode_reasons
from tests.sources.prober.prober_harness import (
    NO_RESPONSE,
    REFUSED_RESULT,
    ProberHarness,
    tcp_monitor,
)

AGENTS = ("a1", "a2", "a3")
LATENCY_S = 0.002


def make_report(
    votes: Sequence[int], indexes_with_reason: Sequence[int] = (), **options: object
) -> Report:
    monitors = options.pop("monitors", MONITORS)
    assert isinstance(monitors, MonitorList)
    reasons_by_index = dict.fromkeys(indexes_with_reason, "connection refused")
    base_report = Report(
        "a1", monitors, bytes(votes), 1.0, 1.0, reasons=decode_reasons(reasons_by_index)
    )
    return replace(base_report, **options)  # type: ignore[arg-type]


MONITORS = MonitorList(tuple(tcp_monitor(n) for n in range(1, 4)))
MONITOR_1, MONITOR_2, MONITOR_3 = MONITORS.monitors


def test_new_failure_triggers_recheck_only_once() -> None:
    detector = NewFailureDetector()
    assert detector.add_report(make_report([UP, UP, DOWN], [2])) == [], "nothing to compare with"
    assert detector.add_report(make_report([UP, UP, DOWN], [2])) == []
    assert detector.add_report(make_report([UP, UP, DOWN], [1, 2])) == [MONITOR_2]
    assert detector.add_report(make_report([DOWN, DOWN, DOWN], [0, 1, 2])) == [MONITOR_1]
    assert detector.add_report(make_report([UP, UP, UP])) == []
    assert detector.add_report(make_report([UP, UP, DOWN])) == [MONITOR_3], (
        "an old agent, without reasons"
    )
    assert detector.add_report(make_report([DOWN, UP, UP], agent="a2")) == []


def test_presumed_failure_triggers_a_recheck_only_once_it_is_confirmed() -> None:
    detector = NewFailureDetector()
    detector.add_report(make_report([UP, UP, UP]))
    assert detector.add_report(make_report([DOWN, UP, UP], reasons={0: PRESUMED_DOWN})) == []
    assert detector.add_report(make_report([DOWN, UP, UP], [0])) == [MONITOR_1]


def test_uncompared_vote_is_no_failure() -> None:
    detector = NewFailureDetector()
    detector.add_report(make_report([UP, UP, UP]))
    assert detector.add_report(make_report([UP, UP, UP], reasons={0: UNCOMPARED})) == []


def test_report_for_changed_monitor_list_triggers_no_recheck() -> None:
    detector = NewFailureDetector()
    detector.add_report(make_report([UP, UP, UP]))
    assert detector.add_report(make_report([DOWN], monitors=MonitorList((MONITOR_1,)))) == []


def test_a_mass_failure_is_left_to_the_regular_checks() -> None:
    many_monitors = MonitorList(tuple(tcp_monitor(n) for n in range(1, 1000)))
    detector = NewFailureDetector()
    detector.add_report(make_report([UP] * 999, monitors=many_monitors))
    assert (
        len(detector.add_report(make_report([DOWN] * 999, monitors=many_monitors))) == RECHECKS_MAX
    )


class AgentGroup:
    """Three agents that check the same endpoints, each on its own schedule."""

    def __init__(self, monitors: MonitorList, rng: random.Random) -> None:
        self.harnesses = [ProberHarness(*monitors.monitors) for _ in AGENTS]
        self.monitors = monitors
        self.probers: list[Prober] = []
        self._rng = rng
        self._votes_by_agent: dict[int, bytes] = {}
        self._votes_changed = trio.Event()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as nursery:
            for index, harness in enumerate(self.harnesses):
                await trio.sleep(self._rng.uniform(0.0, 1.0))
                self.probers.append(await nursery.start(self._run_agent, index, harness))
            await trio.sleep(2.0)
            task_status.started()

    async def _run_agent(
        self, agent_index: int, harness: ProberHarness, task_status: trio.TaskStatus[Prober]
    ) -> None:
        detector = NewFailureDetector()
        async with harness.run_prober() as prober:
            prober.stagger(agent_index, len(AGENTS))
            task_status.started(prober)
            report_count = 0
            while True:
                while report_count == len(harness.reports):
                    await harness.report_event.wait()
                report_count += 1
                last_report = harness.reports[report_count - 1]
                self._votes_by_agent[agent_index] = last_report.votes
                self._votes_changed.set()
                newly_failed_monitors = detector.add_report(
                    replace(last_report, agent=AGENTS[agent_index])
                )
                await trio.sleep(LATENCY_S)
                for peer_index, peer_prober in enumerate(self.probers):
                    if peer_index != agent_index:
                        peer_prober.recheck_if_up(newly_failed_monitors)

    async def wait_for_health(self, monitor: Monitor, expected_state: int) -> None:
        index = self.monitors.index_of[monitor]
        while (
            count_votes(self._votes_by_agent.values(), len(self.monitors), 3).states[index]
            != expected_state
        ):
            self._votes_changed = trio.Event()
            await self._votes_changed.wait()


async def measure_detection_times(
    check_result: CheckResult | None, rng: random.Random
) -> list[float]:
    """Fail one endpoint after another, and return each one's time until two of three agents agree.

    The pauses span a whole check interval, so that a failure's time is independent of the checks.
    """
    delays_s = []
    monitors = MonitorList(tuple(tcp_monitor(n) for n in range(1, 100)))
    async with trio.open_nursery() as nursery:
        cluster = AgentGroup(monitors, rng)
        await nursery.start(cluster.run)
        for monitor in monitors.monitors:
            await trio.sleep(rng.uniform(0.0, 1.0))
            failed_at = trio.current_time()
            for harness in cluster.harnesses:
                harness.results_by_monitor[monitor] = check_result
            await cluster.wait_for_health(monitor, DOWN)
            delays_s.append(trio.current_time() - failed_at)
        nursery.cancel_scope.cancel()
    return delays_s


@pytest.mark.slow
async def test_refusing_endpoint_is_detected_within_half_a_second(
    autojump_clock: MockClock,
) -> None:
    delays_s = await measure_detection_times(REFUSED_RESULT, random.Random(1))
    assert statistics.median(delays_s) <= 0.3, delays_s
    assert max(delays_s) <= 0.5


@pytest.mark.slow
async def test_unresponsive_host_is_detected_soon_after_timeout(
    autojump_clock: MockClock,
) -> None:
    """Each agent needs two checks that time out (`fall`), and they overlap."""
    delays_s = await measure_detection_times(NO_RESPONSE, random.Random(2))
    assert statistics.median(delays_s) <= 1.32, delays_s
    assert max(delays_s) <= 1.55
