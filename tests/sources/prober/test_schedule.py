"""The schedule in simulated time: when checks start, and what is reported."""

import itertools
import math
import random
from collections import Counter

import pytest

from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.result import PASS_RESULT, RETRY_RESULT, CheckResult, failed, inconclusive
from dnslb.sources.prober.scheduling.cadence import GRID_STEP_S
from dnslb.sources.prober.scheduling.counts import LatenessDetector, ProberCounts
from dnslb.sources.prober.scheduling.limits import HANDSHAKES_MAX
from dnslb.sources.prober.scheduling.probe import (
    EARLY_TIMER_MARGIN_S,
    RELOAD_FACTOR,
    RELOAD_S_MAX,
    Check,
)
from dnslb.sources.prober.scheduling.rechecks import RECHECK_BURST, RECHECKS_PER_S
from dnslb.sources.prober.scheduling.schedule import (
    ROUND_CHECKS_PER_S_MAX,
    STARTS_MAX,
    CheckScheduler,
)
from dnslb.sources.prober.scheduling.vote import FAILURE_GAP_S, NO_RESPONSE_YET, NOT_CHECKED_YET
from dnslb.sources.receiver.reason_text import decode_reason
from tests.reasons import reason_texts
from tests.sources.prober.schedule_sim import (
    FakeRunningCheck,
    Responder,
    ScheduleSim,
    TimedResult,
    always_up,
    monitor_list,
)

REFUSED_RESULT = CheckResult(False, decode_reason("connection refused"))
INTERVAL_PHASES = (0.001, 0.3, 0.6, 0.999)
"""The points within an interval at which an event happens."""


def tcp_monitor(index: int, **options: float) -> Monitor:
    host = f"192.0.2.{index}" if index < 256 else f"198.51.{index // 256}.{index % 256}"
    return Monitor("tcp", host, 80, **options)  # type: ignore[arg-type]


def no_response(monitor: Monitor, now: float) -> None:
    return None


def test_checks_keep_their_interval_and_are_evenly_spread() -> None:
    monitors = [tcp_monitor(n) for n in range(1, 101)]
    sim = ScheduleSim(monitor_list(*monitors), always_up)
    sim.run_until(20.5)
    for starts in sim.start_times_by_monitor.values():
        assert len(starts) in (20, 21)
        for i, start in enumerate(starts):
            assert start == pytest.approx(starts[0] + i, abs=EARLY_TIMER_MARGIN_S)
    all_starts = sorted(start for starts in sim.start_times_by_monitor.values() for start in starts)
    assert (
        max(b - a for a, b in itertools.pairwise(all_starts)) < GRID_STEP_S + EARLY_TIMER_MARGIN_S
    )
    assert (
        max(Counter(round(start / GRID_STEP_S) for start in all_starts).values())
        < 2 * 100 * GRID_STEP_S
    )
    assert sim.schedule.counts.skipped_count == 0


def count_check_starts(sim: ScheduleSim, since_s: float) -> Counter[float]:
    """Return how many checks start at each instant of the next second."""
    sim.run_until(since_s + 1.0)
    all_starts = (start for starts in sim.start_times_by_monitor.values() for start in starts)
    return Counter(round(start, 2) for start in all_starts if since_s <= start < since_s + 1.0)


@pytest.mark.parametrize("stagger_fraction", [None, 0.0, 1 / 2, 1 / 3, 2 / 3, 3 / 5])
def test_few_endpoints_wake_the_event_loop_twice_a_second(stagger_fraction: float | None) -> None:
    monitors = [tcp_monitor(n) for n in range(1, 67)]
    sim = ScheduleSim(monitor_list(*monitors), always_up, start_at=0.03)
    if stagger_fraction is not None:
        sim.schedule.stagger_checks(stagger_fraction, 0.0, sim.now)
    starts_by_wakeup = count_check_starts(sim, 10.015)
    assert len(starts_by_wakeup) == 2
    assert max(starts_by_wakeup.values()) < 36


@pytest.mark.parametrize(
    "monitors",
    [
        [Monitor("http", f"192.0.2.{n // 2 + 1}", 80, f"/{n}") for n in range(28)],
        [Monitor("https", f"192.0.2.{n + 1}", 443) for n in range(28)],
    ],
    ids=["two for each server", "https"],
)
def test_few_other_checks_start_four_times_a_second(monitors: list[Monitor]) -> None:
    starts_by_wakeup = count_check_starts(
        ScheduleSim(monitor_list(*monitors), always_up, start_at=0.03), 10.015
    )
    assert len(starts_by_wakeup) == 4
    assert max(starts_by_wakeup.values()) <= 8


def test_few_checks_of_one_server_stay_spread() -> None:
    monitors = [Monitor("http", "192.0.2.1", 80, f"/{n}") for n in range(66)]
    starts_by_wakeup = count_check_starts(ScheduleSim(monitor_list(*monitors), always_up), 10.05)
    assert max(starts_by_wakeup.values()) <= 8


@pytest.mark.parametrize("interval_s", [1.0, 5.0])
def test_agents_stagger_their_checks_of_each_endpoint(interval_s: float) -> None:
    """Their own clocks have nothing in common, and one of them began alone."""
    monitors = [tcp_monitor(n, interval_s=interval_s) for n in range(1, 21)]
    phases_by_monitor: dict[Monitor, list[float]] = {monitor: [] for monitor in monitors}
    grid_slots: list[set[int]] = []
    for index, clock_offset_s in enumerate((1_767_225_600.3, 1_767_225_000.71, 1_767_000_000.0)):
        sim = ScheduleSim(
            monitor_list(*monitors), always_up, start_at=1_767_225_700.0 - clock_offset_s
        )
        sim.run_until(sim.now + 1.4 * interval_s)
        sim.schedule.stagger_checks(index / 3, clock_offset_s, sim.now)
        sim.run_until(sim.now + 3 * interval_s)
        for monitor, times in sim.start_times_by_monitor.items():
            assert (
                max(b - a for a, b in itertools.pairwise(times))
                <= interval_s + EARLY_TIMER_MARGIN_S
            )
            phases_by_monitor[monitor].append((times[-1] + clock_offset_s) % interval_s)
        last_starts = [times[-1] + clock_offset_s for times in sim.start_times_by_monitor.values()]
        grid_slots.append(
            {round(start % GRID_STEP_S / GRID_STEP_S * 3) % 3 for start in last_starts}
        )
    assert grid_slots == [{0}, {1}, {2}]  # never two agents at once
    for times in phases_by_monitor.values():
        first_s, second_s, third_s = sorted(times)
        gaps = second_s - first_s, third_s - second_s, interval_s + first_s - third_s
        assert max(gaps) - min(gaps) < 2.5 * GRID_STEP_S


def test_a_hanging_endpoint_delays_no_other() -> None:
    monitors = [tcp_monitor(n, timeout_s=5.0) for n in range(1, 21)]
    hung_monitor = monitors[3]
    sim = ScheduleSim(
        monitor_list(*monitors), lambda m, now: None if m is hung_monitor else (PASS_RESULT, 0.01)
    )
    sim.run_until(30.0)
    for monitor in monitors:
        gaps = [b - a for a, b in itertools.pairwise(sim.start_times_by_monitor[monitor])]
        expected_gap_s = 5.0 if monitor is hung_monitor else 1.0
        assert all(
            gap == pytest.approx(expected_gap_s, abs=2 * EARLY_TIMER_MARGIN_S) for gap in gaps
        )


def test_hanging_endpoint_with_the_default_times_is_checked_every_second() -> None:
    sim = ScheduleSim(monitor_list(tcp_monitor(1)), no_response)
    sim.run_until(10.5)
    assert len(sim.start_times_by_monitor[tcp_monitor(1)]) == 11
    assert sim.schedule.counts.skipped_count == 0


@pytest.mark.parametrize("interval_s", [0.2, 1.0, 5.0, 30.0])
@pytest.mark.parametrize("phase", INTERVAL_PHASES)
def test_a_refusing_endpoint_is_down_in_time(interval_s: float, phase: float) -> None:
    failed_at = 60.0 + phase * interval_s
    monitor = tcp_monitor(1, interval_s=interval_s)
    sim = ScheduleSim(
        monitor_list(monitor),
        lambda m, now: (PASS_RESULT if now < failed_at else REFUSED_RESULT, 0.001),
    )
    sim.run_until(200.0)
    assert sim.reports[-1][1] == bytes([DOWN])
    assert sim.reports[-1][0] - failed_at <= 1.1 * interval_s + 0.2


@pytest.mark.parametrize("timeout_s", [0.2, 1.0, 3.0])
@pytest.mark.parametrize("phase", INTERVAL_PHASES)
def test_unresponsive_endpoint_is_down_in_time(timeout_s: float, phase: float) -> None:
    failed_at = 60.0 + phase
    monitor = tcp_monitor(1, timeout_s=timeout_s)
    sim = ScheduleSim(
        monitor_list(monitor), lambda m, now: (PASS_RESULT, 0.001) if now < failed_at else None
    )
    sim.run_until(100.0)
    assert sim.reports[-1][1] == bytes([DOWN])
    assert sim.reports[-1][0] - failed_at <= 1.1 * 1.0 + 0.2 + 2 * timeout_s


@pytest.mark.parametrize("resets_first_check", [False, True])
@pytest.mark.parametrize("phase", INTERVAL_PHASES)
def test_server_that_pauses_for_application_reload_stays_up(
    phase: float, resets_first_check: bool
) -> None:
    """Its clients wait for 2.5 s, and none fails. The first of them may lose its connection."""
    began_at, ends_at = 60.0 + phase, 62.5 + phase

    def respond(monitor: Monitor, now: float) -> tuple[CheckResult, float]:
        if now < began_at or now >= ends_at:
            return PASS_RESULT, 0.001
        if resets_first_check and len(sim.start_times_by_monitor[monitor]) == old_check_count + 1:
            return REFUSED_RESULT, 0.001
        return PASS_RESULT, ends_at - now

    sim = ScheduleSim(monitor_list(tcp_monitor(1)), respond, accepts_connections=True)
    sim.run_until(began_at)
    old_check_count = len(sim.start_times_by_monitor[tcp_monitor(1)])
    sim.run_until(100.0)
    assert {votes for _, votes, _ in sim.reports[1:]} == {bytes([UP])}
    assert sim.schedule.counts.failed == resets_first_check


@pytest.mark.parametrize("timeout_s", [0.2, 1.0, 3.0])
@pytest.mark.parametrize("phase", INTERVAL_PHASES)
def test_a_server_that_takes_connections_and_hangs_is_down_in_time(
    timeout_s: float, phase: float
) -> None:
    failed_at = 60.0 + phase
    monitor = tcp_monitor(1, timeout_s=timeout_s)
    sim = ScheduleSim(
        monitor_list(monitor),
        lambda m, now: (PASS_RESULT, 0.001) if now < failed_at else None,
        accepts_connections=True,
    )
    sim.run_until(100.0)
    assert sim.reports[-1][1] == bytes([DOWN])
    grace_s = max(timeout_s, min(RELOAD_FACTOR * timeout_s, RELOAD_S_MAX))
    assert sim.reports[-1][0] - failed_at <= 1.1 * 1.0 + 0.2 + grace_s


def test_server_that_always_responds_too_late_is_down() -> None:
    sim = ScheduleSim(
        monitor_list(tcp_monitor(1)),
        lambda m, now: (PASS_RESULT, 0.001 if now < 60.0 else 1.2),
        accepts_connections=True,
    )
    sim.run_until(64.0)
    assert sim.schedule.report.votes == bytes([DOWN])
    assert reason_texts(sim.schedule.report.reasons) == {0: "timed out after 1 s"}


@pytest.mark.parametrize(("is_down", "expected_vote"), [(True, DOWN), (False, UP)])
def test_retried_check_is_repeated_soon_and_not_counted_as_failure(
    is_down: bool, expected_vote: int
) -> None:
    def respond(monitor: Monitor, now: float) -> tuple[CheckResult, float]:
        if now < 60.0:
            return PASS_RESULT, 0.001
        if len(sim.start_times_by_monitor[monitor]) == old_check_count + 1:
            return RETRY_RESULT, 0.001
        return (REFUSED_RESULT if is_down else PASS_RESULT), 0.001

    monitor = tcp_monitor(1, interval_s=30.0)
    sim = ScheduleSim(monitor_list(monitor), respond)
    sim.run_until(59.9)
    old_check_count = len(sim.start_times_by_monitor[monitor])
    sim.run_until(60.25)
    first_at, second_at, *later_starts = sim.start_times_by_monitor[monitor][old_check_count:]
    assert second_at - first_at < 0.1
    assert len(later_starts) == is_down
    assert sim.schedule.report.votes == bytes([expected_vote])
    assert sim.schedule.counts.failed == 2 * is_down


def test_report_is_due_on_vote_change_and_round_completion() -> None:
    sim = ScheduleSim(
        monitor_list(tcp_monitor(1), tcp_monitor(2)), lambda m, now: (PASS_RESULT, 0.25)
    )
    sim.run_until(10.0)
    assert [(votes, is_complete) for _, votes, is_complete in sim.reports] == [
        (bytes([UNKNOWN, UNKNOWN]), False),
        (bytes([UP, UNKNOWN]), False),
        (bytes([UP, UP]), True),
    ]


def test_a_round_ends_with_the_last_check_even_if_no_vote_changes() -> None:
    sim = ScheduleSim(monitor_list(tcp_monitor(1, fall=9)), lambda m, now: (REFUSED_RESULT, 0.0))
    sim.run_until(0.05)
    assert sim.reports[-1] == (0.0, bytes([UNKNOWN]), True)


def test_local_error_counts_as_checked_and_votes_unknown() -> None:
    sim = ScheduleSim(
        monitor_list(tcp_monitor(1)), lambda m, now: (inconclusive("no port left"), 0.0)
    )
    sim.run_until(3.5)
    assert sim.reports[-1][1:] == (bytes([UNKNOWN]), True)
    assert reason_texts(sim.schedule.report.reasons) == {0: "not checked: no port left"}
    assert len(sim.start_times_by_monitor[tcp_monitor(1)]) == 4
    assert sim.schedule.counts.inconclusive_count == 4


def test_the_first_round_does_not_wait_for_long_intervals() -> None:
    monitors = [tcp_monitor(n, interval_s=3600.0) for n in range(1, 11)]
    sim = ScheduleSim(monitor_list(*monitors), always_up)
    sim.run_until(1.1)
    assert sim.is_report_complete()
    sim.run_until(3601.0)
    assert all(
        len(starts) == 2
        for monitor, starts in sim.start_times_by_monitor.items()
        if monitor is not monitors[0]
    )


def test_first_round_of_many_monitors_is_rate_limited() -> None:
    monitors = [tcp_monitor(n, interval_s=600.0) for n in range(1, 3001)]
    sim = ScheduleSim(monitor_list(*monitors), always_up)
    for second in range(1, 5):
        sim.run_until(second)
        assert sim.schedule.counts.started <= second * ROUND_CHECKS_PER_S_MAX * 1.1
    assert sim.is_report_complete()


def test_first_round_is_rate_limited_per_server() -> None:
    names = [f"n{n}.example.org" for n in range(500)]
    page_monitors = [
        Monitor("http", "192.0.2.1", 80, "/", 640.0, host_header=name) for name in names
    ]
    sim = ScheduleSim(monitor_list(*page_monitors), always_up)
    for second in range(1, 51):
        sim.run_until(second)
        assert sim.schedule.counts.started <= second * 11
    assert sim.is_report_complete()


def test_added_monitors_do_not_wait_for_those_that_were_already_checked() -> None:
    names = [f"n{n}.example.org" for n in range(105)]
    page_monitors = [
        Monitor("http", "192.0.2.1", 80, "/", 640.0, host_header=name) for name in names
    ]
    sim = ScheduleSim(monitor_list(*page_monitors[:100]), always_up)
    sim.run_until(20.0)
    sim.schedule.set_monitors(monitor_list(*page_monitors), sim.now)
    assert not sim.is_report_complete()
    sim.run_until(21.1)
    assert sim.is_report_complete()


def test_concurrency_has_a_limit_and_waiting_is_counted() -> None:
    monitors = [tcp_monitor(n, timeout_s=2.0) for n in range(1, 11)]
    sim = ScheduleSim(monitor_list(*monitors), no_response, concurrency=3)
    sim.run_until(60.0)
    counts = sim.schedule.counts
    assert counts.in_flight_peak == 3
    assert counts.waited_count > 0
    start_counts = [len(starts) for starts in sim.start_times_by_monitor.values()]
    assert max(start_counts) - min(start_counts) <= 2
    assert sum(start_counts) == pytest.approx(3 * 30, abs=3)
    assert sim.schedule.report.votes == bytes([DOWN]) * 10


def test_hanging_https_and_tcp_checks_share_concurrency_limit_fairly() -> None:
    monitor_groups = (
        [Monitor("https", f"192.0.2.{n}", 443) for n in range(1, 11)],
        [*map(tcp_monitor, range(1, 11))],
    )
    sim = ScheduleSim(
        monitor_list(*monitor_groups[0], *monitor_groups[1]), no_response, concurrency=3
    )
    sim.run_until(60.0)
    for group in monitor_groups:
        start_counts = [len(sim.start_times_by_monitor[monitor]) for monitor in group]
        assert min(start_counts) >= 3
        assert max(start_counts) - min(start_counts) <= 3


def test_no_https_check_begins_while_responses_wait_to_be_verified() -> None:
    https_monitor = Monitor("https", "192.0.2.1", 443)
    sim = ScheduleSim(monitor_list(https_monitor, tcp_monitor(2)), always_up)
    sim.schedule.concurrency.backlog = HANDSHAKES_MAX
    for tenth in range(1, 30):
        sim.now = tenth / 10
        sim.step()
    assert https_monitor not in sim.start_times_by_monitor
    assert len(sim.start_times_by_monitor[tcp_monitor(2)]) >= 2
    sim.schedule.concurrency.backlog = 0
    sim.step()
    assert len(sim.start_times_by_monitor[https_monitor]) == 1


def test_a_failed_https_check_is_repeated_before_others() -> None:
    """If there is no time for all checks, a failed endpoint does not wait for a whole round."""
    monitors = [Monitor("https", f"192.0.2.{n}", 443) for n in range(1, 101)]
    down_monitor = monitors[50]
    sim = ScheduleSim(
        monitor_list(*monitors),
        lambda m, now: (REFUSED_RESULT if m is down_monitor else PASS_RESULT, 0.01),
    )
    sim.run_until(0.5)
    sim.schedule.concurrency.backlog = HANDSHAKES_MAX - 1
    while DOWN not in sim.schedule.report.votes:
        sim.now = max(sim.now + 0.01, 2.0)
        sim.step()
    first_at, second_at = sim.start_times_by_monitor[down_monitor][:2]
    monitors_between = [
        monitor
        for monitor in monitors
        if any(
            first_at < start < second_at for start in sim.start_times_by_monitor.get(monitor, [])
        )
    ]
    assert len(monitors_between) < 20


def test_starts_come_in_bounded_batches() -> None:
    monitors = [tcp_monitor(n) for n in range(1, 501)]
    sim = ScheduleSim(monitor_list(*monitors), no_response)
    sim.now = 5.0
    batch_sizes = []
    while sim.schedule.next_due_at() <= sim.now:
        _, due_checks = sim.schedule.process_due(sim.now)
        for check in due_checks:
            check.handle = FakeRunningCheck()
        batch_sizes.append(len(due_checks))
    assert max(batch_sizes) == STARTS_MAX
    assert sum(batch_sizes) == 500
    assert sim.schedule.counts.missed >= 500 * 4


def test_checks_skipped_for_slow_endpoint_are_not_counted_as_missed() -> None:
    sim = ScheduleSim(monitor_list(tcp_monitor(1, interval_s=0.5, timeout_s=2.0)), no_response)
    sim.run_until(60.0)
    assert sim.schedule.counts.skipped_count > 0
    assert sim.schedule.counts.missed == 0


def test_missed_checks_are_reported_only_if_sustained() -> None:
    detector = LatenessDetector()
    warnings = [
        detector.check_lateness(ProberCounts(started=start_count, missed=miss_count))
        for start_count, miss_count in [
            (0, 0),
            (300, 100),
            (600, 100),
            (900, 200),
            (1200, 600),
            (1500, 610),
        ]
    ]
    assert [warning is None for warning in warnings] == [True, True, True, True, False, True]
    assert "57%" in str(warnings[4])


def test_monitor_kept_in_new_list_keeps_vote_and_schedule() -> None:
    sim = ScheduleSim(monitor_list(tcp_monitor(1), tcp_monitor(2)), always_up)
    sim.run_until(5.2)
    first_at = sim.start_times_by_monitor[tcp_monitor(2)][0]
    assert not sim.schedule.set_monitors(monitor_list(tcp_monitor(3), tcp_monitor(2)), sim.now)
    assert sim.schedule.report.votes == bytes([UNKNOWN, UP])
    assert sim.schedule.report.reasons == {0: NOT_CHECKED_YET}
    assert not sim.is_report_complete()
    assert sim.schedule.report.is_due
    sim.run_until(10.0)
    assert sim.schedule.report.votes == bytes([UP, UP])
    assert sim.is_report_complete()
    assert sim.start_times_by_monitor[tcp_monitor(2)][9] == pytest.approx(
        first_at + 9, abs=EARLY_TIMER_MARGIN_S
    )
    assert max(sim.start_times_by_monitor[tcp_monitor(1)]) < 5.2


def test_running_check_of_removed_monitor_is_cancelled() -> None:
    sim = ScheduleSim(monitor_list(tcp_monitor(1), tcp_monitor(2)), no_response)
    sim.run_until(0.1)
    assert sim.schedule.concurrency.in_flight_count == 1
    handles = sim.schedule.set_monitors(monitor_list(tcp_monitor(2)), sim.now)
    assert len(handles) == 1
    assert sim.schedule.concurrency.in_flight_count == 0
    sim.run_until(9.0)
    assert len(sim.start_times_by_monitor[tcp_monitor(1)]) == 1


def test_queued_check_of_removed_monitor_never_starts() -> None:
    sim = ScheduleSim(
        monitor_list(tcp_monitor(1, timeout_s=5.0), tcp_monitor(2)), no_response, concurrency=1
    )
    sim.run_until(2.0)
    assert tcp_monitor(2) not in sim.start_times_by_monitor
    sim.schedule.set_monitors(monitor_list(tcp_monitor(1, timeout_s=5.0)), sim.now)
    sim.run_until(9.0)
    assert tcp_monitor(2) not in sim.start_times_by_monitor


def test_preparing_monitors_in_advance_does_not_change_schedule() -> None:
    plain_schedule, prepared_schedule = CheckScheduler(10), CheckScheduler(10)
    monitors = monitor_list(*(tcp_monitor(n) for n in range(1, 50)))
    prepared_schedule.prepare_probes(monitors.monitors[:30], 0.0)
    for schedule in (plain_schedule, prepared_schedule):
        schedule.set_monitors(monitors, 0.0)
    started_monitors = []
    for schedule in (plain_schedule, prepared_schedule):
        _, due_checks = schedule.process_due(0.1)
        started_monitors.append([check.probe.monitor for check in due_checks])
    assert started_monitors[0] == started_monitors[1] != []


def test_an_empty_list_is_complete_and_never_due() -> None:
    schedule = CheckScheduler(10)
    schedule.set_monitors(MonitorList(), 0.0)
    assert schedule.report.is_complete
    assert schedule.report.is_due
    assert schedule.next_due_at() == float("inf")


def test_protocol_none_is_always_up_and_never_checked() -> None:
    monitors = [Monitor("none", f"192.0.2.{n}", 80) for n in range(1, 4)]
    sim = ScheduleSim(monitor_list(*monitors, tcp_monitor(9)), always_up)
    assert sim.schedule.report.votes == bytes([UP, UP, UP, UNKNOWN])
    sim.run_until(100.0)
    assert sim.start_times_by_monitor.keys() == {tcp_monitor(9)}
    assert sim.schedule.report.votes == bytes([UP] * 4)
    assert sim.schedule.report.reasons == {}
    sim.schedule.report.expire_votes(45.0, 1000.0)
    assert sim.schedule.report.votes == bytes([UP, UP, UP, UNKNOWN])


def test_round_without_real_checks_is_complete_immediately() -> None:
    sim = ScheduleSim(monitor_list(Monitor("none", "192.0.2.1", 80)), always_up)
    assert sim.reports == [(0.0, bytes([UP]), True)]
    sim.schedule.discard_in_flight(5.0)
    assert sim.schedule.next_due_at() == float("inf")
    assert sim.schedule.report.is_due
    assert sim.is_report_complete()


def test_checks_discarded_by_stall_are_rerun_and_round_restarts() -> None:
    slow_monitor = tcp_monitor(2, interval_s=100.0)
    hangs_until = 10.0
    sim = ScheduleSim(
        monitor_list(tcp_monitor(1), slow_monitor),
        lambda m, now: None if m == tcp_monitor(1) and now < hangs_until else (PASS_RESULT, 0.01),
    )
    sim.run_until(9.5)
    assert sim.schedule.report.votes == bytes([DOWN, UP])
    assert sim.is_report_complete()
    sim.run_until(10.0)
    (handle,) = sim.schedule.discard_in_flight(10.0)
    handle.cancel()
    assert not sim.is_report_complete()
    assert sim.schedule.report.votes == bytes([DOWN, UP])  # what was known stays
    sim.step()
    assert sim.start_times_by_monitor[tcp_monitor(1)][-1] == 10.0
    sim.run_until(11.1)
    assert sim.is_report_complete()
    assert [start >= 10.0 for start in sim.start_times_by_monitor[slow_monitor]] == [False, True]
    assert sim.schedule.counts.discarded_count == 1


def test_local_processing_delay_does_not_count_toward_timeout() -> None:
    """Rule 3.2 of `checks.md`."""
    schedule = CheckScheduler(10)
    schedule.set_monitors(monitor_list(tcp_monitor(1, timeout_s=0.5)), 0.0)
    _, (check,) = schedule.process_due(0.0)
    check.handle = handle = FakeRunningCheck()
    handle.delayed_s = 0.5
    schedule.process_due(0.9)
    assert schedule.counts.timeout_count == 0
    schedule.process_due(1.1)
    assert schedule.counts.timeout_count == 1


def test_hung_server_is_down_after_one_timeout_although_its_check_was_delayed_locally() -> None:
    """Every TLS handshake is delayed a little, because it waits for its turn on the CPU."""
    monitor = tcp_monitor(1, interval_s=10.0, timeout_s=10.0)
    sim = ScheduleSim(
        monitor_list(monitor), lambda _, now: None if now > 5 else (PASS_RESULT, 0.01)
    )
    while sim.start_times_by_monitor.get(monitor, [0.0])[-1] <= 5:
        sim.run_until(sim.now + 0.01)
    hung_at = sim.now
    sim.handles[-1].delayed_s = 0.002
    sim.run_until(hung_at + 12.0)
    assert sim.reports[-1][1] == bytes([DOWN])


def test_second_stall_does_not_restart_round_again() -> None:
    """Rule 3.2 of `checks.md`."""
    monitors = [tcp_monitor(n, interval_s=100.0) for n in (1, 2, 3)]
    sim = ScheduleSim(monitor_list(*monitors), always_up)
    sim.run_until(10.0)
    assert sim.is_report_complete()
    for stalled_until in (10.0, 10.55):
        sim.run_until(stalled_until)
        sim.schedule.discard_in_flight(stalled_until)
        assert not sim.is_report_complete()
    sim.run_until(10.7)
    assert sim.is_report_complete()


def test_check_discarded_by_stall_does_not_change_vote() -> None:
    sim = ScheduleSim(monitor_list(tcp_monitor(1, fall=1)), always_up)
    sim.run_until(4.5)
    sim.schedule.process_due(5.0)
    assert sim.schedule.concurrency.in_flight_count == 1
    sim.schedule.discard_in_flight(8.0)
    assert sim.schedule.concurrency.in_flight_count == 0
    assert sim.schedule.report.votes == bytes([UP])


def test_after_a_stall_a_check_gets_at_least_a_second_more() -> None:
    """Rule 3.2: a packet that was lost during the stall is retransmitted after a second."""
    sim = ScheduleSim(monitor_list(tcp_monitor(1, timeout_s=0.5)), no_response)
    sim.run_until(0.1)
    sim.schedule.record_stall(0.1, 0.1)
    sim.run_until(1.49)
    assert sim.schedule.counts.timeout_count == 0
    sim.run_until(1.6)
    assert sim.schedule.counts.timeout_count == 1


def test_stale_votes_become_unknown() -> None:
    sim = ScheduleSim(monitor_list(tcp_monitor(1)), always_up)
    sim.run_until(1.0)
    sim.schedule.report.expire_votes(45.0, 40.0)
    assert sim.schedule.report.votes == bytes([UP])
    sim.schedule.report.expire_votes(45.0, 50.0)
    assert sim.schedule.report.votes == bytes([UNKNOWN])
    assert sim.schedule.report.is_due
    assert sim.schedule.report.reasons


@pytest.mark.slow
def test_rescheduled_timers_use_bounded_memory() -> None:
    schedule = CheckScheduler(10)
    schedule.set_monitors(monitor_list(tcp_monitor(1, interval_s=3600.0, fall=100)), 0.0)
    now = 0.0
    for _ in range(20_000):
        now = max(now, schedule.next_due_at())
        for check in schedule.process_due(now)[1]:
            result = PASS_RESULT if schedule.counts.started % 2 else REFUSED_RESULT
            schedule.record_result(check, result, now)
        schedule.discard_in_flight(now)
        now += 0.3
    assert len(schedule._timers._heap) < 2000


def test_zero_concurrency_is_rejected() -> None:
    with pytest.raises(ValueError, match="concurrency"):
        CheckScheduler(0)


def test_recheck_runs_immediately_or_after_running_check() -> None:
    slow_monitor, hung_monitor = (
        tcp_monitor(1, interval_s=100.0),
        tcp_monitor(2, interval_s=100.0, timeout_s=5.0),
    )
    sim = ScheduleSim(
        monitor_list(slow_monitor, hung_monitor),
        lambda m, now: (PASS_RESULT, 0.01 if m is slow_monitor else 4.0),
    )
    sim.run_until(1.0)
    for monitor in (slow_monitor, hung_monitor, tcp_monitor(3)):
        sim.schedule.rechecks.recheck(monitor, 1.0)
    sim.run_until(20.0)
    assert sim.start_times_by_monitor[slow_monitor][1:] == [1.0]
    assert [
        start - sim.start_times_by_monitor[hung_monitor][0]
        for start in sim.start_times_by_monitor[hung_monitor][1:]
    ] == [4.0]
    assert sim.schedule.counts.recheck_count == 2


@pytest.mark.slow
def test_rechecks_are_limited_in_number() -> None:
    monitors = [tcp_monitor(n, interval_s=10.0) for n in range(1, 3001)]
    sim = ScheduleSim(monitor_list(*monitors), always_up)
    sim.run_until(20.0)
    old_start_count = sim.schedule.counts.started
    for monitor in monitors:
        sim.schedule.rechecks.recheck(monitor, 20.0)
    sim.run_until(20.001)
    assert sim.schedule.counts.started - old_start_count <= RECHECK_BURST + 5
    sim.run_until(21.0)
    regular_rate = len(monitors) / 10
    assert (
        sim.schedule.counts.started - old_start_count
        <= RECHECK_BURST + RECHECKS_PER_S + 1.1 * regular_rate
    )
    assert sim.schedule.report.votes == bytes([UP]) * 3000


def test_failed_recheck_triggers_rechecks_of_same_address() -> None:
    """Safety rule 4.11: the suspicion itself counts for nothing."""
    monitors = [tcp_monitor(1, interval_s=100.0 + n) for n in range(5)]
    other_monitor = tcp_monitor(2, interval_s=100.0)
    is_up = True
    sim = ScheduleSim(
        monitor_list(*monitors, other_monitor),
        lambda m, now: (PASS_RESULT if is_up else REFUSED_RESULT, 0.001),
    )
    sim.run_until(5.0)
    probe = sim.schedule.probes[monitors[0]]
    sim.schedule.rechecks.recheck_suspect(probe, 5.0)
    sim.run_until(6.0)
    assert [len(sim.start_times_by_monitor[monitor]) for monitor in monitors] == [2, 1, 1, 1, 1]
    is_up = False
    sim.schedule.rechecks.recheck_suspect(probe, 6.0)
    sim.run_until(6.2)
    assert sim.schedule.report.votes == bytes([DOWN] * 5 + [UP])


def test_refused_connection_triggers_rechecks_of_same_address() -> None:
    """A closed listener served all of them. Each still needs two failed checks."""
    monitors = [
        Monitor("tcp", "192.0.2.1", 80, interval_s=10.0, host_header=f"n{index}")
        for index in range(9)
    ]
    other_monitor = Monitor("tcp", "192.0.2.2", 80, interval_s=10.0)
    closed_at = 22.0
    sim = ScheduleSim(
        monitor_list(*monitors, other_monitor),
        lambda monitor, now: (
            REFUSED_RESULT if monitor is not other_monitor and now >= closed_at else PASS_RESULT,
            0.001,
        ),
    )
    sim.run_until(closed_at)
    starts_before = sim.start_times_by_monitor[other_monitor].copy()
    sim.run_until(closed_at + 2.0)
    first_at = min(
        start
        for monitor in monitors
        for start in sim.start_times_by_monitor[monitor]
        if start >= closed_at
    )
    down_at = min(time_s for time_s, votes, _ in sim.reports if votes == bytes([DOWN] * 9 + [UP]))
    assert FAILURE_GAP_S < down_at - first_at < 3 * FAILURE_GAP_S
    assert sim.schedule.counts.recheck_count == len(monitors) - 1
    assert sim.start_times_by_monitor[other_monitor] == starts_before


@pytest.mark.parametrize("hint", ["the end of a held connection", "another agent"])
def test_recheck_hint_does_not_count_as_failure(hint: str) -> None:
    """Rule 4.11: two checks must still fail."""
    monitor = tcp_monitor(1, interval_s=100.0)
    sim = ScheduleSim(
        monitor_list(monitor),
        lambda m, now: (REFUSED_RESULT if 5.0 <= now < 5.01 else PASS_RESULT, 0.001),
    )
    sim.run_until(5.0)
    if hint == "another agent":
        sim.schedule.rechecks.recheck_if_up(monitor, 5.0)
    else:
        sim.schedule.rechecks.recheck_suspect(sim.schedule.probes[monitor], 5.0)
    sim.run_until(10.0)
    assert len(sim.start_times_by_monitor[monitor]) == 3
    assert bytes([DOWN]) not in [votes for _, votes, _ in sim.reports]


@pytest.mark.parametrize("outage_s", [0.001, 0.02, 0.049])
def test_brief_interruption_causes_no_down_vote(outage_s: float) -> None:
    """Safety rule 4.11. Whenever it begins, however it falls among the regular checks."""
    monitor = tcp_monitor(1)
    for step in range(20):
        began_at = 10.0 + step / 20
        sim = ScheduleSim(
            monitor_list(monitor),
            lambda _monitor, now, began_at=began_at: (
                REFUSED_RESULT if began_at <= now < began_at + outage_s else PASS_RESULT,
                0.0005,
            ),
        )
        sim.run_until(began_at)
        for delay_s in (0.0, 0.01, 0.03):
            sim.run_until(began_at + delay_s)
            sim.schedule.rechecks.recheck(monitor, sim.now)
        sim.run_until(20.0)
        assert DOWN not in b"".join(votes for _, votes, _ in sim.reports)


def failing_sim(responder: Responder, *, fall: int = 2) -> ScheduleSim:
    """Simulate an endpoint that responds in 10 ms for 10.5 s, and then with ``responder``."""
    return ScheduleSim(
        monitor_list(tcp_monitor(1, fall=fall)),
        lambda m, now: (PASS_RESULT, 0.01) if now < 10.5 else responder(m, now),
    )


@pytest.mark.parametrize("fall", [1, 2, 3])
def test_healthy_host_that_stops_responding_gets_two_overlapping_checks(fall: int) -> None:
    sim = failing_sim(no_response, fall=fall)
    sim.run_until(11.5)
    assert sim.schedule.report.reasons == {0: NO_RESPONSE_YET}
    assert sim.reports[-1][1] == bytes([UP]), "told, so that others look as well"
    sim.run_until(20.0)
    (down_at,) = [time_s for time_s, votes, _ in sim.reports if votes == bytes([DOWN])]
    starts = [
        start for start in sim.start_times_by_monitor[tcp_monitor(1, fall=fall)] if start > 10.5
    ]
    assert down_at - starts[0] <= {1: 1.01, 2: 1.07, 3: 2.2}[fall]
    assert down_at >= starts[fall - 1] + 1.0, "each check has its whole time-out"
    assert sim.schedule.concurrency.in_flight_count == 2, (
        "the next check begins before the last has ended"
    )


@pytest.mark.parametrize("responder", [no_response, lambda m, now: (REFUSED_RESULT, 0.001)])
def test_failure_suspected_by_other_agent_is_not_reported_early_again(responder: Responder) -> None:
    sim = failing_sim(responder)
    sim.run_until(10.6)
    sim.schedule.rechecks.recheck_if_up(tcp_monitor(1), sim.now)
    sim.run_until(12.5)
    assert [votes for time_s, votes, _ in sim.reports if time_s > 10.5] == [bytes([DOWN])]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("monitor_count", "reports_min", "reports_max"), [(100, 40, 40), (5000, 10, 20)]
)
def test_early_reports_of_lost_packets_decrease_with_monitor_count(
    monitor_count: int, reports_min: int, reports_max: int
) -> None:
    lossy_monitors = [tcp_monitor(n) for n in range(1, 41)]
    other_monitors = [tcp_monitor(n, interval_s=100.0) for n in range(41, monitor_count + 1)]
    loss_time_by_monitor = {monitor: 10.0 + i / 4 for i, monitor in enumerate(lossy_monitors)}

    def respond(monitor: Monitor, now: float) -> tuple[CheckResult, float]:
        if now < loss_time_by_monitor.get(monitor, math.inf):
            return PASS_RESULT, 0.001
        del loss_time_by_monitor[monitor]
        return REFUSED_RESULT, 0.001

    sim = ScheduleSim(monitor_list(*lossy_monitors, *other_monitors), respond)
    sim.run_until(30.0)
    assert not loss_time_by_monitor
    assert (
        reports_min <= len([time_s for time_s, *_ in sim.reports if time_s > 10.0]) <= reports_max
    )
    assert sim.schedule.report.votes == bytes([UP]) * monitor_count


def test_one_lost_response_is_not_a_failure() -> None:
    results = iter([None])
    sim = failing_sim(lambda m, now: next(results, (PASS_RESULT, 0.01)))
    sim.run_until(30.5)
    counts = sim.schedule.counts
    assert (counts.failed, counts.timeout_count) == (0, 0)
    assert sim.schedule.report.votes == bytes([UP])
    assert sim.schedule.report.reasons == {}
    assert sim.schedule.concurrency.in_flight_count == 0


def test_a_second_check_that_is_refused_ends_the_first() -> None:
    results = iter([None])
    sim = failing_sim(lambda m, now: next(results, (REFUSED_RESULT, 0.01)))
    sim.run_until(11.5)
    assert sim.schedule.report.votes == bytes([DOWN])
    assert sim.schedule.concurrency.in_flight_count == 0


@pytest.mark.timeout(10)
def test_scheduler_step_just_before_timeout_terminates() -> None:
    """Near a power of two, adding `EARLY_TIMER_MARGIN_S` makes the two instants equal."""
    began_at, near_timeout_at = 6.999999897652189, 7.999999897652188
    schedule = CheckScheduler(10)
    schedule.set_monitors(monitor_list(tcp_monitor(1)), began_at)
    for now in (began_at, began_at + 0.5, near_timeout_at, near_timeout_at + EARLY_TIMER_MARGIN_S):
        schedule.process_due(now)
    assert schedule.counts.timeout_count == 1


def test_stalls_do_not_double_the_load_of_an_endpoint_that_became_slow() -> None:
    monitors = monitor_list(tcp_monitor(1, interval_s=10, timeout_s=10))
    sim = ScheduleSim(monitors, lambda m, now: (PASS_RESULT, 0.2 if now < 20 else 4.0))
    sim.run_until(20)
    started_before = sim.schedule.counts.started
    for second in range(21, 121):
        sim.run_until(second)
        sim.schedule.stalled_s += 0.06
    assert 10 <= sim.schedule.counts.started - started_before <= 12


def test_consistently_slow_endpoint_gets_no_overlapping_checks() -> None:
    sim = ScheduleSim(monitor_list(tcp_monitor(1)), lambda m, now: (PASS_RESULT, 0.4))
    sim.run_until(30.5)
    assert sim.schedule.counts.started <= 32


@pytest.mark.parametrize("seed", range(5))
def test_every_check_that_began_is_ended_or_cancelled(seed: int) -> None:
    rng = random.Random(seed)
    handles: list[FakeRunningCheck] = []
    monitors = [tcp_monitor(n, fall=rng.randint(1, 3)) for n in range(1, 30)]

    def respond(monitor: Monitor, now: float) -> tuple[CheckResult, float] | None:
        result = rng.choice(
            (PASS_RESULT, PASS_RESULT, PASS_RESULT, REFUSED_RESULT, inconclusive("no port left"))
        )
        return None if rng.random() < 0.2 else (result, rng.choice((0.0, 0.001, 0.07, 0.5)))

    sim = ScheduleSim(monitor_list(*monitors), respond, concurrency=20)
    original_start = sim._start_check

    def record_start(check: Check) -> None:
        original_start(check)
        if check.handle is not None:
            handles.append(check.handle)  # type: ignore[arg-type]

    sim._start_check = record_start  # type: ignore[method-assign]
    for second in range(1, 30):
        sim.run_until(float(second))
        assert 0 <= sim.schedule.concurrency.in_flight_count <= 20
        if second % 7 == 0:
            for handle in sim.schedule.discard_in_flight(sim.now):
                handle.cancel()
    for handle in sim.schedule.set_monitors(monitor_list(), sim.now):
        handle.cancel()
    sim.step()
    assert sim.schedule.concurrency.in_flight_count == 0
    pending_ids = {id(handle) for *_, handle in sim._completions}
    assert all(handle.cancelled for handle in handles if id(handle) in pending_ids)


def measure_recovery(outage_s: float, protocol: str = "tcp", **options: float) -> tuple[float, int]:
    """Return the time to detect the recovery of a refusing server, and the checks that it
    refused.
    """
    path = "/check" if protocol == "exec" else ""
    monitor = Monitor(protocol, "192.0.2.1", 80, path, **options)  # type: ignore[arg-type]
    outage_seconds = range(100, 100 + round(outage_s))
    failure = failed("connection refused") if protocol == "exec" else REFUSED_RESULT

    def respond(_: Monitor, now: float) -> tuple[CheckResult, float]:
        return (failure if int(now) in outage_seconds else PASS_RESULT, 0.001)

    sim = ScheduleSim(monitor_list(monitor), respond)
    sim.run_until(100.0 + outage_s + 100.0)
    up_at, votes, _ = sim.reports[-1]
    assert votes == bytes([UP])
    refusal_times = [
        start for start in sim.start_times_by_monitor[monitor] if int(start) in outage_seconds
    ]
    return up_at - (100.0 + outage_s), len(refusal_times)


def test_recovery_from_refused_connections_is_detected_quickly() -> None:
    for interval_s in (1.0, 10.0):
        delay_s, refusal_count = measure_recovery(30.0, interval_s=interval_s)
        assert delay_s < 0.3
        assert refusal_count < 30 * 6.1


def test_recovery_polling_slows_down_as_outage_lasts() -> None:
    delay_s, n_refusals = measure_recovery(1800.0, interval_s=60.0)
    assert delay_s < 1800 / 300 + 0.1
    assert n_refusals < 300 + 300 * 4 + 30  # a minute's worth, then 300 for each e-fold of the time


def test_high_rise_and_exec_checks_get_no_fast_recovery_polling() -> None:
    assert measure_recovery(30.0, rise=4)[0] > 3.0
    assert measure_recovery(30.0, "exec")[1] <= 31


@pytest.mark.slow
def test_recovery_polling_of_refusing_hosts_is_capped_at_100_per_second() -> None:
    monitors = [tcp_monitor(n, interval_s=20.0) for n in range(1, 1001)]
    sim = ScheduleSim(monitor_list(*monitors), lambda m, now: (REFUSED_RESULT, 0.001))
    sim.run_until(100.0)
    starts = [start for times in sim.start_times_by_monitor.values() for start in times]
    starts_per_second = Counter(int(start) for start in starts if start >= 10.0)
    assert max(starts_per_second.values()) <= 100 + 1000 / 20 + 10
    assert all(len(times) >= 8 for times in sim.start_times_by_monitor.values())


def test_recovery_of_unresponsive_host_is_detected_quickly() -> None:
    """Each check that started before the recovery fails."""
    delays_s = []
    for tenth in range(20):
        for interval_s in (1.0, 10.0):
            recovers_at = 130.0 + tenth / 10

            def respond(_: Monitor, at: float, recovers_at: float = recovers_at) -> TimedResult:
                return None if 100.0 <= at < recovers_at else (PASS_RESULT, 0.001)

            monitor = tcp_monitor(1, interval_s=interval_s)
            sim = ScheduleSim(monitor_list(monitor), respond)
            sim.run_until(199.5)
            up_at, votes, _ = sim.reports[-1]
            assert votes == bytes([UP])
            assert sim.schedule.concurrency.in_flight_count == 0
            delays_s.append(up_at - recovers_at)
    assert max(delays_s) < 0.6
    assert sum(delays_s) / len(delays_s) < 0.35


@pytest.mark.parametrize("recovers_at", [130.0, 130.25, 130.5, 130.75])
def test_recovery_of_many_unresponsive_hosts_is_detected_quickly(recovers_at: float) -> None:
    monitors = monitor_list(*map(tcp_monitor, range(1, 21)))
    sim = ScheduleSim(
        monitors, lambda m, now: None if 100.0 <= now < recovers_at else (PASS_RESULT, 0.001)
    )
    sim.run_until(recovers_at + 0.6)
    assert sim.schedule.report.votes == bytes([UP]) * 20


@pytest.mark.slow
def test_recovery_polling_of_unresponsive_hosts_is_capped_at_100_per_second() -> None:
    monitors = [tcp_monitor(n, interval_s=10.0) for n in range(1, 1001)]
    sim = ScheduleSim(
        monitor_list(*monitors), lambda m, now: (PASS_RESULT, 0.001) if now < 20 else None
    )
    sim.run_until(60.0)
    starts_per_second = Counter(
        int(start)
        for times in sim.start_times_by_monitor.values()
        for start in times
        if start >= 35.0
    )
    assert max(starts_per_second.values()) <= 1000 / 10 + 100 + 10
    assert sim.schedule.report.votes == bytes([DOWN]) * 1000


def test_hanging_server_and_exec_check_get_no_overlapping_checks() -> None:
    exec_monitor = Monitor("exec", "192.0.2.1", 80, "/check")
    for monitor, is_connected in ((tcp_monitor(1), True), (exec_monitor, False)):
        sim = ScheduleSim(
            monitor_list(monitor),
            lambda m, now: (PASS_RESULT, 0.001) if now < 20 else None,
            accepts_connections=is_connected,
        )
        sim.run_until(60.0)
        assert len([start for start in sim.start_times_by_monitor[monitor] if start >= 30]) <= 31


@pytest.mark.parametrize("status", [429, 503])
def test_server_recovers_although_its_rate_limit_refuses_the_follow_up_check(status):
    passed_at = -1.0

    def respond(_, now):
        nonlocal passed_at
        if 15 < now < 25 or now < passed_at + 1:
            return CheckResult(False, Reason("status", status=status)), 0.001
        passed_at = now
        return PASS_RESULT, 0.001

    monitor = Monitor("http", "192.0.2.1", 80, interval_s=10)
    sim = ScheduleSim(MonitorList((monitor,), (0,)), respond, accepts_connections=True)
    sim.run_until(60)
    votes = [votes[0] for _, votes, _ in sim.reports if votes[0] != UNKNOWN]
    assert [vote for vote, _ in itertools.groupby(votes)] == [UP, DOWN, UP]


@pytest.mark.parametrize("interval_s", [1, 100])
@pytest.mark.parametrize(("is_broken", "expected_vote"), [(True, DOWN), (False, UP)])
def test_pass_before_a_clear_does_not_replace_its_rate_limited_check(
    interval_s: int, is_broken: bool, expected_vote: int
):
    passed_at = -1.0
    cleared_at = math.inf

    def respond(_, now):
        nonlocal passed_at
        if now < passed_at + 0.9 or (is_broken and now >= cleared_at):
            return CheckResult(False, Reason("status", status=503)), 0.001
        passed_at = now
        return PASS_RESULT, 0.001

    monitor = Monitor("http", "192.0.2.1", 80, interval_s=interval_s)
    sim = ScheduleSim(MonitorList((monitor,), (0,)), respond, accepts_connections=True)
    sim.run_until(10)
    sim.run_until(passed_at + interval_s + 0.1)
    cleared_at = sim.now
    while not sim.schedule.rechecks.has_settled_since(monitor, cleared_at, sim.now):
        assert sim.now < cleared_at + 1.5
        sim.run_until(sim.now + 0.02)
    assert sim.schedule.probes[monitor].vote.value == expected_vote
    assert is_broken or passed_at > cleared_at


def rate_limited_rare_check(gap_s: float, breaks_at: float = math.inf, status: int = 503):
    """Return a monitor and its simulation; the server fails for ``gap_s`` after each pass."""
    passed_at = -math.inf

    def respond(_, now):
        nonlocal passed_at
        if now < passed_at + gap_s or now >= breaks_at:
            return CheckResult(False, Reason("status", status=status)), 0.001
        passed_at = now
        return PASS_RESULT, 0.001

    monitor = Monitor("http", "192.0.2.1", 80, interval_s=100)
    return monitor, ScheduleSim(MonitorList((monitor,), (0,)), respond, accepts_connections=True)


def distinct_votes(sim: ScheduleSim) -> list[int]:
    votes = [votes[0] for _, votes, _ in sim.reports if votes[0] != UNKNOWN]
    return [vote for vote, _ in itertools.groupby(votes)]


@pytest.mark.parametrize(("breaks_at", "expected_votes"), [(10.05, [UP, DOWN]), (math.inf, [UP])])
def test_forced_recheck_is_repeated_if_it_looks_rate_limited(
    breaks_at: float, expected_votes: list[int]
):
    monitor, sim = rate_limited_rare_check(0.9, breaks_at)
    sim.run_until(10)
    sim.schedule.rechecks.recheck(monitor, sim.now)
    for requested_at in (10.1, 10.2):
        sim.run_until(requested_at)
        sim.schedule.rechecks.force_recheck(monitor, sim.now)
    sim.run_until(12)
    assert distinct_votes(sim) == expected_votes


def test_pass_of_a_forced_recheck_also_serves_a_request_just_after_it():
    monitor, sim = rate_limited_rare_check(2)
    for requested_at in (10.0, 10.1):
        sim.run_until(requested_at)
        sim.schedule.rechecks.force_recheck(monitor, sim.now)
    sim.run_until(15)
    assert distinct_votes(sim) == [UP]


def test_pass_for_another_agent_does_not_serve_a_later_forced_recheck():
    monitor, sim = rate_limited_rare_check(0, breaks_at=10.05)
    sim.run_until(10)
    sim.schedule.rechecks.recheck_if_up(monitor, sim.now)
    sim.run_until(10.1)
    sim.schedule.rechecks.force_recheck(monitor, sim.now)
    sim.run_until(12)
    assert distinct_votes(sim) == [UP, DOWN]


@pytest.mark.parametrize("status", [503, 403])
@pytest.mark.parametrize(("breaks_at", "expected_votes"), [(10.05, [UP, DOWN]), (math.inf, [UP])])
def test_requested_rechecks_of_a_rare_check_respect_a_rate_limit(
    breaks_at: float, expected_votes: list[int], status: int
):
    monitor, sim = rate_limited_rare_check(0.9, breaks_at, status)
    for requested_at in (10.0, 10.1, 10.5):
        sim.run_until(requested_at)
        sim.schedule.rechecks.recheck_if_up(monitor, sim.now)
    sim.run_until(12)
    assert distinct_votes(sim) == expected_votes


def test_report_during_a_rate_limited_check_does_not_make_it_count():
    monitor, sim = rate_limited_rare_check(0.9)
    for requested_at in (10.0, 10.1):
        sim.run_until(requested_at)
        sim.schedule.rechecks.recheck(monitor, sim.now)
    sim.run_until(10.1005)
    assert sim.schedule.probes[monitor].state == "running"
    sim.schedule.rechecks.recheck_if_up(monitor, sim.now)
    sim.run_until(12)
    assert distinct_votes(sim) == [UP]


def test_recheck_for_another_agent_survives_a_discarded_check():
    monitor, sim = rate_limited_rare_check(0, breaks_at=10.02)
    sim.run_until(10)
    sim.schedule.rechecks.recheck(monitor, sim.now)
    sim.run_until(10.05)
    sim.schedule.rechecks.recheck_if_up(monitor, sim.now)
    sim.run_until(10.1)
    sim.schedule.rechecks.recheck_suspect(sim.schedule.probes[monitor], sim.now)
    sim.run_until(12)
    assert distinct_votes(sim) == [UP, DOWN]


def first_vote_at(sim: ScheduleSim, index: int, vote: int, since_s: float) -> float:
    return next(
        time_s for time_s, votes, _ in sim.reports if time_s >= since_s and votes[index] == vote
    )


@pytest.mark.parametrize(("is_connected", "expected_down_at"), [(True, 10.0), (False, 1.0)])
def test_greeting_time_applies_only_once_connected(
    is_connected: bool, expected_down_at: float
) -> None:
    monitor = Monitor("tcp", "192.0.2.1", 25, service="smtp", greeting_s=10, fall=1)
    sim = ScheduleSim(monitor_list(monitor), no_response, accepts_connections=is_connected)
    sim.run_until(30)
    assert first_vote_at(sim, 0, DOWN, 0) == pytest.approx(expected_down_at, abs=0.1)
    assert reason_texts(sim.schedule.report.reasons) == {
        0: f"timed out after {expected_down_at:g} s"
    }


def test_server_that_greets_after_the_timeout_stays_up() -> None:
    monitor = Monitor("tcp", "192.0.2.1", 25, service="smtp", greeting_s=10)
    sim = ScheduleSim(
        monitor_list(monitor),
        lambda _, now: (PASS_RESULT, 6.0 * (now > 5)),
        accepts_connections=True,
    )
    sim.run_until(60)
    assert (sim.schedule.report.votes, sim.schedule.counts.failed) == (bytes([UP]), 0)


def test_wrong_response_is_reported_instead_of_the_timeout() -> None:
    sim = ScheduleSim(monitor_list(tcp_monitor(1)), no_response, accepts_connections=True)
    sim.run_until(0.5)
    sim.handles[0].failure_so_far = failed("wrong")
    sim.run_until(1.02)
    assert reason_texts(sim.schedule.report.reasons) == {0: "wrong"}


PAGE_MONITOR = Monitor(
    "http", "192.0.2.1", 80, interval_s=10, timeout_s=10, expect=OK_RANGES, kind="website"
)
BAD_GATEWAY_RESULT = CheckResult(False, Reason("status", status=502))


@pytest.mark.parametrize("recovers_at", [60.0, 62.3, 65.1, 68.8])
def test_page_is_checked_at_once_when_its_host_is_reachable_again(recovers_at: float) -> None:
    def respond(_: Monitor, now: float) -> TimedResult:
        return None if 15 < now < recovers_at else (PASS_RESULT, 0.01)

    sim = ScheduleSim(monitor_list(PAGE_MONITOR, tcp_monitor(1, kind="port")), respond)
    sim.run_until(80.1)
    assert first_vote_at(sim, 0, DOWN, 0) < recovers_at
    assert first_vote_at(sim, 0, UP, recovers_at) < recovers_at + 1
    assert sim.schedule.concurrency.in_flight_count == 0


@pytest.mark.parametrize("recovers_at", [22.0, 24.5, 61.0])
def test_failed_page_is_noticed_to_recover_within_a_second(recovers_at: float) -> None:
    def respond(_: Monitor, now: float) -> TimedResult:
        return BAD_GATEWAY_RESULT if 15 < now < recovers_at else PASS_RESULT, 0.01

    sim = ScheduleSim(monitor_list(PAGE_MONITOR), respond, accepts_connections=True)
    sim.run_until(80)
    assert first_vote_at(sim, 0, DOWN, 0) < recovers_at
    assert first_vote_at(sim, 0, UP, recovers_at) < recovers_at + 1.2


def test_page_that_stays_down_returns_to_its_interval() -> None:
    sim = ScheduleSim(
        monitor_list(PAGE_MONITOR),
        lambda _, now: (BAD_GATEWAY_RESULT if now > 15 else PASS_RESULT, 0.01),
        accepts_connections=True,
    )
    sim.run_until(800)
    assert (
        len([start for start in sim.start_times_by_monitor[PAGE_MONITOR] if 695 < start < 795])
        == 10
    )


def test_page_that_never_passed_waits_for_its_port_check_instead_of_being_retried() -> None:
    sim = ScheduleSim(
        monitor_list(PAGE_MONITOR, tcp_monitor(1, kind="port")),
        lambda _, now: (REFUSED_RESULT if now < 35 else PASS_RESULT, 0.01),
    )
    sim.run_until(40)
    assert len([start for start in sim.start_times_by_monitor[PAGE_MONITOR] if 5 < start < 35]) == 3
    assert first_vote_at(sim, 0, UP, 35) < 35.5
