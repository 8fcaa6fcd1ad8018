"""The state of one monitor: follow-up checks, missed checks and the reported result."""

import pytest

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, inconclusive
from dnslb.sources.prober.scheduling.cadence import GRID_STEP_S
from dnslb.sources.prober.scheduling.probe import FOLLOW_UP_DELAY_S, NEVER, Probe
from dnslb.sources.prober.scheduling.schedule import CheckScheduler
from dnslb.sources.prober.scheduling.vote import FAILURE_GAP_S, NOT_CHECKED_YET, STALE_RESULT
from dnslb.sources.receiver.reason_text import decode_reason

FAILURE_RESULT = CheckResult(False, decode_reason("connection reset"))
LOCAL_ERROR_RESULT = inconclusive("no file descriptor left")


def make_probe(**options: float) -> Probe:
    return Probe(Monitor("tcp", "192.0.2.1", 80, **options), 0.5, 100.0)  # type: ignore[arg-type]


def make_schedule(**options: float) -> tuple[CheckScheduler, Probe]:
    """Return a schedule with one monitor, and that monitor's probe."""
    monitor, schedule = make_probe(**options).monitor, CheckScheduler(10)
    schedule.set_monitors(MonitorList((monitor,), ()), 100.0)
    return schedule, schedule.probes[monitor]


def run_check(
    schedule: CheckScheduler, result: CheckResult, now: float, duration_s: float = 0.0
) -> None:
    schedule.rechecks.recheck(schedule.monitors.monitors[0], now)
    _, (check,) = schedule.process_due(now)
    schedule.record_result(check, result, now + duration_s)


def test_first_check_is_scheduled_at_its_phase_in_the_interval() -> None:
    """The time is rounded to the grid on which checks start together."""
    assert 105.0 - GRID_STEP_S <= make_probe(interval_s=10).due_at <= 105.0


@pytest.mark.parametrize("interval_s", [0.1, 1.0, 10.0])
def test_the_check_after_a_failure_follows_at_once(interval_s: float) -> None:
    schedule, probe = make_schedule(interval_s=interval_s)
    due_at = probe.due_at
    run_check(schedule, FAILURE_RESULT, due_at, duration_s=0.01)
    assert probe.due_at == pytest.approx(due_at + 0.01 + FOLLOW_UP_DELAY_S)
    run_check(schedule, FAILURE_RESULT, probe.due_at)
    assert probe.vote.value == DOWN
    assert probe.due_at == pytest.approx(due_at + interval_s)


def test_follow_ups_continue_until_fall_or_a_passed_check() -> None:
    schedule, probe = make_schedule(fall=4)
    due_at = probe.due_at
    run_check(schedule, FAILURE_RESULT, due_at)
    run_check(schedule, FAILURE_RESULT, probe.due_at)
    assert probe.due_at == pytest.approx(due_at + 2 * FOLLOW_UP_DELAY_S)
    run_check(schedule, PASS_RESULT, probe.due_at)
    assert probe.due_at == pytest.approx(due_at + 1.0)


def test_failures_that_lie_close_together_count_as_one() -> None:
    schedule, probe = make_schedule()
    run_check(schedule, PASS_RESULT, 100.0)
    for now in (100.5, 100.51, 100.5 + FAILURE_GAP_S - 0.001):
        run_check(schedule, FAILURE_RESULT, now)
        assert probe.vote.value == UP
    run_check(schedule, FAILURE_RESULT, 100.5 + FAILURE_GAP_S)
    assert probe.vote.value == DOWN


def test_regular_check_soon_after_failure_does_not_delay_follow_up() -> None:
    schedule, probe = make_schedule()
    run_check(schedule, PASS_RESULT, 100.0)
    run_check(schedule, FAILURE_RESULT, 100.5)
    run_check(schedule, FAILURE_RESULT, 100.53)
    assert probe.due_at == pytest.approx(100.5 + FOLLOW_UP_DELAY_S)


def test_passing_checks_after_down_keep_regular_interval() -> None:
    schedule, probe = make_schedule(rise=3)
    due_at = probe.due_at
    run_check(schedule, FAILURE_RESULT, due_at)
    run_check(schedule, FAILURE_RESULT, probe.due_at)
    run_check(schedule, PASS_RESULT, probe.due_at)
    assert probe.due_at == pytest.approx(due_at + 2.0)


def test_follow_up_is_never_later_than_next_regular_check() -> None:
    schedule, probe = make_schedule(timeout_s=0.95)
    due_at = probe.due_at
    run_check(schedule, FAILURE_RESULT, due_at, duration_s=0.95)
    assert probe.due_at == pytest.approx(due_at + 1.0)


def test_inconclusive_check_gets_no_follow_up() -> None:
    schedule, probe = make_schedule()
    due_at = probe.due_at
    run_check(schedule, LOCAL_ERROR_RESULT, due_at)
    assert probe.due_at == pytest.approx(due_at + 1.0)
    assert (probe.vote.value, str(probe.vote.reason)) == (
        UNKNOWN,
        "not checked: no file descriptor left",
    )


def test_check_due_during_running_check_starts_when_that_ends() -> None:
    slow_probe = make_probe(timeout_s=3.0)
    due_at = slow_probe.due_at
    slow_probe.start(due_at, 0.0)
    assert slow_probe.defer_slot(due_at + 1.0) == 0
    assert slow_probe.defer_slot(due_at + 2.0) == 1
    slow_probe.end_check(103.2)
    assert slow_probe.due_at == 103.2
    assert slow_probe.start(103.2, 0.0) == 0
    assert slow_probe.due_at == pytest.approx(due_at + 3.0)


def test_probe_is_in_flight_with_deadline_until_result() -> None:
    slow_probe = make_probe(timeout_s=2.0)
    states = [(slow_probe.state, slow_probe.check.deadline_at)]
    slow_probe.start(100.5, 0.0)
    states.append((slow_probe.state, slow_probe.check.deadline_at))
    slow_probe.end_check(101.0)
    states.append((slow_probe.state, slow_probe.check.deadline_at))
    assert states == [("idle", NEVER), ("running", 102.5), ("idle", NEVER)]


def test_messages_explain_why_the_vote_is_not_up_or_may_soon_not_be() -> None:
    schedule, probe = make_schedule()
    assert probe.vote.reason == NOT_CHECKED_YET
    votes = []
    timeout_result = CheckResult(False, decode_reason("timed out after 1 s"))
    for result in (
        FAILURE_RESULT,
        PASS_RESULT,
        FAILURE_RESULT,
        timeout_result,
        PASS_RESULT,
        PASS_RESULT,
    ):
        run_check(schedule, result, probe.due_at)
        votes.append((probe.vote.value, str(probe.vote.reason or "")))
    assert votes == [
        (UNKNOWN, "connection reset"),
        (UP, ""),
        (UP, "connection reset"),
        (DOWN, "timed out after 1 s"),
        (DOWN, "timed out after 1 s"),
        (UP, ""),
    ]


def test_stale_vote_becomes_unknown() -> None:
    schedule, probe = make_schedule(interval_s=10, timeout_s=2)
    run_check(schedule, PASS_RESULT, 105.0)
    outcomes = []
    for age_s in (57.0, 57.1, 60.0):
        schedule.report.is_due = False
        schedule.report.expire_votes(45.0, 105.0 + age_s)
        outcomes.append((probe.vote.value, schedule.report.is_due))
    assert outcomes == [(UP, False), (UNKNOWN, True), (UNKNOWN, False)]
    assert probe.vote.reason == STALE_RESULT


def test_late_result_of_removed_monitor_does_not_change_another_vote() -> None:
    schedule, _ = make_schedule()
    _, (check,) = schedule.process_due(100.0)
    schedule.set_monitors(MonitorList((Monitor("tcp", "192.0.2.2", 80),), ()), 100.0)
    schedule.record_result(check, PASS_RESULT, 100.0)
    assert schedule.report.votes == bytes([UNKNOWN])
