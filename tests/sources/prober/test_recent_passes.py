"""The prober reports passes after a forced recheck and during a failure, and only real ones."""

import trio
from trio.testing import MockClock

from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN
from dnslb.sources.prober.prober import KEEP_ALIVE_S
from dnslb.sources.prober.recent_passes import KEEP_S, WATCH_S
from tests.sources.prober.prober_harness import REFUSED_RESULT, ProberHarness

RARE = Monitor("tcp", "192.0.2.1", 80, interval_s=3600)
FREQUENT = Monitor("tcp", "192.0.2.1", 81)
OTHER_SERVER = Monitor("tcp", "192.0.2.2", 80)


async def test_passes_on_the_address_are_reported_after_a_forced_recheck(
    autojump_clock: MockClock,
) -> None:
    harness = ProberHarness(RARE, FREQUENT, OTHER_SERVER)
    async with harness.run_prober() as prober:
        await trio.sleep(20)
        assert harness.last_report.pass_ages_s == {}
        prober.force_recheck([RARE])
        await trio.sleep(3)
        ages_s = harness.last_report.pass_ages_s
        assert ages_s is not None
        assert ages_s.keys() == {0, 1}
        assert 1 < ages_s[0] <= 3
        await trio.sleep(WATCH_S + KEEP_S + 10)
        assert harness.last_report.pass_ages_s == {}


async def test_failed_check_of_a_monitor_that_is_still_up_is_no_pass(
    autojump_clock: MockClock,
) -> None:
    harness = ProberHarness(RARE)
    async with harness.run_prober() as prober:
        await trio.sleep(20)
        harness.results_by_monitor[RARE] = REFUSED_RESULT
        prober.force_recheck([RARE])
        await trio.sleep(3)
    ages_s = [age_s for report in harness.reports for age_s in (report.pass_ages_s or {}).values()]
    assert all(age_s > 3 for age_s in ages_s)


async def test_passes_beside_a_failed_check_are_reported_without_further_reports(
    autojump_clock: MockClock,
) -> None:
    harness = ProberHarness(RARE, FREQUENT, OTHER_SERVER)
    harness.results_by_monitor[FREQUENT] = REFUSED_RESULT
    async with harness.run_prober() as prober:
        await trio.sleep(20)
        harness.reports.clear()
        prober.recheck([RARE])
        await trio.sleep(3 * KEEP_ALIVE_S)
    assert [list(report.pass_ages_s or {}) for report in harness.reports] == [[0], [], []]


async def test_report_of_a_failure_has_the_last_pass_of_that_check(
    autojump_clock: MockClock,
) -> None:
    harness = ProberHarness(RARE)
    async with harness.run_prober() as prober:
        await trio.sleep(20)
        prober.recheck([RARE])
        await trio.sleep(100)
        harness.results_by_monitor[RARE] = REFUSED_RESULT
        prober.recheck([RARE])
        await trio.sleep(10)
    report = next(report for report in harness.reports if report.votes[0] == DOWN)
    assert 100 <= (report.pass_ages_s or {})[0] <= 110 + RARE.timeout_s
