"""A zone that is too slow or too large for a failover is reported while all is healthy."""

from pathlib import Path

import pytest
from trio.testing import MockClock

from dnslb.model.dns.rate_limit import RateLimit
from dnslb.providers.octodns.read_cost import ReadCostCheck
from tests.doubles.octodns_shelf import Shelf
from tests.providers.octodns.harness import WWW_KEY, ZONE, OctodnsHarness, run_in_process


@pytest.mark.parametrize(
    ("durations_s", "is_blocked"),
    [((12,), False), ((17,), True), ((1, 30), False), ((1, 30, 18), True), ((30, 30, 1), False)],
)
def test_zone_is_too_slow_unless_one_of_the_last_two_reads_was_fast(
    durations_s: tuple[float, ...], is_blocked: bool
) -> None:
    check = ReadCostCheck(ZONE, 20, ())
    blockers = [check.record_read(duration_s, 1) for duration_s in durations_s]
    assert (blockers[-1] is not None) == is_blocked


@pytest.mark.parametrize(
    ("limit", "call_count", "is_blocked"),
    [
        (RateLimit(60, 60), 29, False),
        (RateLimit(60, 60), 30, True),
        (RateLimit(50, 10), 40, False),
        (RateLimit(15, 60, writes_only=True), 30, False),
    ],
)
def test_both_reads_and_the_write_must_fit_the_rate_limit(
    limit: RateLimit, call_count: int, is_blocked: bool
) -> None:
    assert (ReadCostCheck(ZONE, 20, [limit]).record_read(1, call_count) is not None) == is_blocked


async def test_slow_read_is_reported_as_a_blocker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mock_clock: MockClock
) -> None:
    monkeypatch.setattr(Shelf, "note", lambda *_: mock_clock.jump(25))
    provider = run_in_process(OctodnsHarness(tmp_path).provider())
    reading = await provider.read(ZONE, frozenset({WWW_KEY.name}))
    assert reading.blockers[WWW_KEY].cause == (
        "reading example.org takes 25 s, and a failover is abandoned if its read takes 20 s"
    )
