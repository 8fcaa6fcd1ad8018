"""The measurement of round-trip times, in the schedule alone and in the prober."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, inconclusive
from dnslb.sources.prober.scheduling.schedule import CheckScheduler
from tests.sources.prober.prober_harness import REFUSED_RESULT, ProberHarness, tcp_monitor
from tests.sources.prober.schedule_sim import ScheduleSim, always_up, monitor_list


def test_round_trip_is_that_of_last_response_and_none_after_timeout() -> None:
    slow_monitor, refused_monitor, hung_monitor = tcp_monitor(1), tcp_monitor(2), tcp_monitor(3)
    results_by_monitor: dict[Monitor, tuple[CheckResult, float] | None] = {
        slow_monitor: (PASS_RESULT, 0.3),
        refused_monitor: (REFUSED_RESULT, 0.02),
        hung_monitor: None,
    }
    sim = ScheduleSim(
        monitor_list(*results_by_monitor), lambda monitor, now: results_by_monitor[monitor]
    )
    probes_by_monitor = sim.schedule.probes
    assert [probes_by_monitor[monitor].round_trip_s for monitor in results_by_monitor] == [None] * 3
    sim.run_until(5.0)
    assert probes_by_monitor[slow_monitor].round_trip_s == pytest.approx(0.3)
    assert probes_by_monitor[refused_monitor].round_trip_s == pytest.approx(0.02)
    assert probes_by_monitor[hung_monitor].round_trip_s is None
    results_by_monitor[slow_monitor] = (PASS_RESULT, 0.1)
    results_by_monitor[refused_monitor] = None
    sim.run_until(10.0)
    assert probes_by_monitor[slow_monitor].round_trip_s == pytest.approx(0.1)
    assert probes_by_monitor[refused_monitor].round_trip_s is None


def test_instant_result_or_local_error_has_no_round_trip() -> None:
    results_by_monitor = {
        tcp_monitor(1): (PASS_RESULT, 0.0),
        tcp_monitor(2): (inconclusive("no memory"), 0.01),
    }
    sim = ScheduleSim(
        monitor_list(*results_by_monitor), lambda monitor, now: results_by_monitor[monitor]
    )
    sim.run_until(3.0)
    assert sim.schedule.report.is_complete
    assert [sim.schedule.probes[monitor].round_trip_s for monitor in results_by_monitor] == [
        None,
        None,
    ]


def test_round_trip_survives_stall_and_expires_with_vote() -> None:
    schedule: CheckScheduler = (
        sim := ScheduleSim(monitor_list(tcp_monitor(1)), always_up)
    ).schedule
    sim.run_until(3.0)
    schedule.discard_in_flight(sim.now)
    assert schedule.probes[tcp_monitor(1)].round_trip_s == pytest.approx(0.01)
    schedule.report.expire_votes(5.0, sim.now + 1000)
    assert schedule.probes[tcp_monitor(1)].round_trip_s is None


async def test_changed_round_trip_triggers_no_report(autojump_clock: MockClock) -> None:
    harness = ProberHarness(tcp_monitor(1))
    harness.check_duration_s = 0.01
    async with harness.run_prober(keep_alive_s=1000, age_s_max=3000) as prober:
        await trio.sleep(5.5)
        assert prober.round_trip_s(tcp_monitor(1)) == pytest.approx(0.01)
        assert prober.round_trip_s(tcp_monitor(4)) is None
        harness.reports.clear()
        harness.check_duration_s = 0.05
        await trio.sleep(5)
        assert prober.round_trip_s(tcp_monitor(1)) == pytest.approx(0.05)
        assert prober.round_trip_s(tcp_monitor(2)) is None
    assert harness.reports == []
