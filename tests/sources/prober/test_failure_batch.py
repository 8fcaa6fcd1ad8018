"""The down votes of one outage are reported together while the process is short of CPU."""

from dataclasses import replace

import pytest

from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UNCOMPARED, UNKNOWN, UP, Report
from dnslb.sources.prober.result import REFUSED
from dnslb.sources.prober.scheduling.failure_batch import HOLD_S_MAX, HOLD_S_MIN, FailureBatcher
from dnslb.sources.prober.scheduling.probe import Probe
from dnslb.sources.prober.scheduling.throttle import CheckThrottle
from tests.sources.prober.prober_harness import tcp_monitor
from tests.sources.prober.schedule_sim import monitor_list

MONITORS = monitor_list(*map(tcp_monitor, range(3)))
ALL_UP = bytes([UP, UP, UP])
ONE_DOWN = bytes([DOWN, UP, UP])
TWO_DOWN = bytes([DOWN, DOWN, UP])


def report(votes: bytes, now: float) -> Report:
    return Report("a1", MONITORS, votes, now, now)


def make_batcher(
    first_votes: bytes = ALL_UP,
    *,
    is_short_of_cpu: bool = True,
    has_suspects: bool = False,
    is_suspect_down: bool = False,
) -> FailureBatcher:
    throttle = CheckThrottle()
    for _ in range(10 * is_short_of_cpu):
        throttle.record_cpu_wait(0.25, 0.0)
    if has_suspects:
        suspect = Probe(tcp_monitor(2), 0.0, 0.0)
        if is_suspect_down:
            suspect.vote.adopt_failure(REFUSED, 0.0)
        throttle.enqueue(suspect, 0.0, is_suspect=True)
    batcher = FailureBatcher(throttle)
    assert batcher.votes_to_report(report(first_votes, 0.0)) == first_votes
    return batcher


def test_nothing_is_held_with_enough_cpu() -> None:
    batcher = make_batcher(is_short_of_cpu=False)
    assert batcher.votes_to_report(report(ONE_DOWN, 1.0)) == ONE_DOWN
    assert not batcher.is_holding


@pytest.mark.parametrize(("has_suspects", "hold_s"), [(False, HOLD_S_MIN), (True, HOLD_S_MAX)])
def test_later_failures_do_not_extend_the_hold(has_suspects: bool, hold_s: float) -> None:
    batcher = make_batcher(has_suspects=has_suspects)
    assert batcher.votes_to_report(report(ONE_DOWN, 1.0)) == ALL_UP
    assert batcher.votes_to_report(report(TWO_DOWN, 0.9 + hold_s)) == ALL_UP
    assert batcher.is_holding
    assert batcher.votes_to_report(report(TWO_DOWN, 1.0 + hold_s)) == TWO_DOWN
    assert not batcher.is_holding


def test_check_that_is_already_down_does_not_extend_the_hold() -> None:
    batcher = make_batcher(has_suspects=True, is_suspect_down=True)
    assert batcher.votes_to_report(report(ONE_DOWN, 1.0)) == ALL_UP
    assert batcher.votes_to_report(report(ONE_DOWN, 1.0 + HOLD_S_MIN)) == ONE_DOWN


def test_only_changes_from_up_to_down_are_held() -> None:
    batcher = make_batcher(bytes([UNKNOWN, DOWN, UP]))
    votes = bytes([DOWN, UP, UNKNOWN])
    assert batcher.votes_to_report(report(votes, 1.0)) == votes


def test_votes_of_another_monitor_list_are_not_compared() -> None:
    batcher = make_batcher()
    other_report = Report("a1", monitor_list(tcp_monitor(7)), bytes([DOWN]), 1.0, 1.0)
    assert batcher.votes_to_report(other_report) == bytes([DOWN])


def test_presumed_failure_is_not_held_and_stays_down_when_a_check_confirms_it() -> None:
    batcher = make_batcher(has_suspects=True)
    presuming_report = replace(report(TWO_DOWN, 1.0), reasons={0: PRESUMED_DOWN})
    assert batcher.votes_to_report(presuming_report) == ONE_DOWN
    assert batcher.votes_to_report(report(TWO_DOWN, 2.0)) == ONE_DOWN


def test_held_vote_stays_uncompared() -> None:
    batcher = make_batcher()
    batcher.hold_back(replace(report(ALL_UP, 0.5), reasons={0: UNCOMPARED}))
    failures = dict.fromkeys((0, 1), REFUSED)
    for now in (1.0, 1.5):
        held = batcher.hold_back(replace(report(TWO_DOWN, now), reasons=failures))
        assert (held.votes, held.reasons) == (ALL_UP, {0: UNCOMPARED, 1: REFUSED})
    released = batcher.hold_back(replace(report(TWO_DOWN, 2.0), reasons=failures))
    assert (released.votes, released.reasons) == (TWO_DOWN, failures)
