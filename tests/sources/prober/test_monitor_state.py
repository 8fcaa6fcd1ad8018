"""The state of one monitor: follow-up checks, missed checks and the reported result."""

from __future__ import annotations

import pytest

from dnslb.compat.reasons import decode_reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.monitor_state import (
    APART_S,
    FOLLOW_UP_S,
    GRID_S,
    NEVER,
    NOT_CHECKED_LATELY,
    NOT_CHECKED_YET,
    Probe,
)
from dnslb.sources.prober.result import SUCCESS, CheckResult, not_checked

BAD = CheckResult(False, decode_reason("connection refused"))
LOCAL = not_checked("no file descriptor left")


def probe(**options: float) -> Probe:
    return Probe(Monitor("tcp", "192.0.2.1", 80, **options), 0.5, 100.0)  # type: ignore[arg-type]


def checked(it: Probe, result: CheckResult, at: float, took_s: float = 0.0) -> None:
    it.start(at, at)
    it.finish_check(at + took_s)
    it.apply_result(result, at + took_s)


def test_first_check_is_scheduled_at_its_phase_in_the_interval() -> None:
    """The time is rounded to the grid on which checks start together."""
    assert 105.0 - GRID_S <= probe(interval_s=10).next_at <= 105.0


@pytest.mark.parametrize("interval_s", [0.1, 1.0, 10.0])
def test_the_check_after_a_failure_follows_at_once(interval_s: float) -> None:
    it = probe(interval_s=interval_s)
    at = it.next_at
    checked(it, BAD, at, took_s=0.01)
    assert it.next_at == pytest.approx(at + 0.01 + FOLLOW_UP_S)
    checked(it, BAD, it.next_at)
    assert it.streak.vote == DOWN
    assert it.next_at == pytest.approx(at + interval_s)


def test_follow_ups_continue_until_fall_or_a_passed_check() -> None:
    it = probe(fall=4)
    at = it.next_at
    checked(it, BAD, at)
    checked(it, BAD, it.next_at)
    assert it.next_at == pytest.approx(at + 2 * FOLLOW_UP_S)
    checked(it, SUCCESS, it.next_at)
    assert it.next_at == pytest.approx(at + 1.0)


def test_failures_that_lie_close_together_count_as_one() -> None:
    it = probe()
    checked(it, SUCCESS, 100.0)
    for at in (100.5, 100.51, 100.5 + APART_S - 0.001):
        checked(it, BAD, at)
        assert it.streak.vote == UP
    checked(it, BAD, 100.5 + APART_S)
    assert it.streak.vote == DOWN


def test_regular_check_soon_after_failure_does_not_delay_follow_up() -> None:
    it = probe()
    checked(it, SUCCESS, 100.0)
    checked(it, BAD, 100.5)
    checked(it, BAD, 100.53)
    assert it.next_at == pytest.approx(100.5 + FOLLOW_UP_S)


def test_passing_checks_after_down_keep_regular_interval() -> None:
    it = probe(rise=3)
    at = it.next_at
    checked(it, BAD, at)
    checked(it, BAD, it.next_at)
    checked(it, SUCCESS, it.next_at)
    assert it.next_at == pytest.approx(at + 2.0)


def test_follow_up_is_never_later_than_next_regular_check() -> None:
    it = probe(timeout_s=0.95)
    at = it.next_at
    checked(it, BAD, at, took_s=0.95)
    assert it.next_at == pytest.approx(at + 1.0)


def test_inconclusive_check_gets_no_follow_up() -> None:
    it = probe()
    at = it.next_at
    checked(it, LOCAL, at)
    assert it.next_at == pytest.approx(at + 1.0)
    assert (it.streak.vote, str(it.reason)) == (UNKNOWN, "not checked: no file descriptor left")


def test_check_due_during_running_check_starts_when_that_ends() -> None:
    it = probe(timeout_s=3.0)
    at = it.next_at
    it.start(at, at)
    assert it.defer_slot(at + 1.0) == 0
    assert it.defer_slot(at + 2.0) == 1
    it.finish_check(103.2)
    assert it.next_at == 103.2
    assert it.start(103.2, 103.2) == 0
    assert it.next_at == pytest.approx(at + 3.0)


def test_probe_is_in_flight_with_deadline_until_result() -> None:
    it = probe(timeout_s=2.0)
    told = [(it.in_flight, it.deadline_at)]
    it.start(100.5, 100.5)
    told.append((it.in_flight, it.deadline_at))
    it.finish_check(101.0)
    told.append((it.in_flight, it.deadline_at))
    assert told == [(False, NEVER), (True, 102.5), (False, NEVER)]


def test_messages_explain_why_the_vote_is_not_up_or_may_soon_not_be() -> None:
    it = probe()
    assert it.reason == NOT_CHECKED_YET
    told = []
    timed_out = CheckResult(False, decode_reason("timed out after 1 s"))
    for result in (BAD, SUCCESS, BAD, timed_out, SUCCESS, SUCCESS):
        checked(it, result, it.next_at)
        told.append((it.streak.vote, str(it.reason or "")))
    assert told == [
        (UNKNOWN, "connection refused"),
        (UP, ""),
        (UP, "connection refused"),
        (DOWN, "timed out after 1 s"),
        (DOWN, "timed out after 1 s"),
        (UP, ""),
    ]


def test_stale_vote_becomes_unknown() -> None:
    it = probe(interval_s=10, timeout_s=2)
    checked(it, SUCCESS, 105.0)
    assert not it.forget_if_older(45.0, 105.0 + 57.0)
    assert it.forget_if_older(45.0, 105.0 + 57.1)
    assert (it.streak.vote, it.reason) == (UNKNOWN, NOT_CHECKED_LATELY)
    assert not it.forget_if_older(45.0, 105.0 + 60.0)
