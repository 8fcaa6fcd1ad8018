"""The real prober in a process whose checks need twice the CPU that it gets."""

from collections.abc import Collection

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.result import CheckResult, RunningCheck, failed
from dnslb.sources.prober.scheduling.probe import Check
from tests.sources.prober.prober_harness import NO_RESPONSE, FakeCheckRunner, ProberHarness

pytestmark = pytest.mark.slow

HOSTS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
MONITORS = [Monitor("http", host, 80, f"/{number}") for number in range(50) for host in HOSTS]
CHECK_COST_S = 2 / len(MONITORS)


@pytest.fixture
def harness(autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch) -> ProberHarness:
    """A harness in which starting a check blocks the event loop for `CHECK_COST_S`."""
    start = FakeCheckRunner.start

    def start_slowly(
        runner: FakeCheckRunner, key: Check, monitor: Monitor, names: Collection[str]
    ) -> RunningCheck | CheckResult:
        autojump_clock.jump(CHECK_COST_S)
        return start(runner, key, monitor, names)

    monkeypatch.setattr(FakeCheckRunner, "start", start_slowly)
    return ProberHarness(*MONITORS)


async def test_checks_leave_time_for_the_other_tasks(
    harness: ProberHarness, autojump_clock: MockClock
) -> None:
    async with harness.run_prober():
        await trio.sleep(5)
        harness.check_starts.clear()
        began_at = trio.current_time()
        longest_delay_s = 0.0
        while (now := trio.current_time()) < began_at + 10:
            await trio.sleep(0.05)
            longest_delay_s = max(longest_delay_s, trio.current_time() - now - 0.05)
    assert longest_delay_s < 0.25
    assert len(harness.check_starts) * CHECK_COST_S == pytest.approx(5, abs=0.5)
    assert {monitor for _, monitor in harness.check_starts} == set(MONITORS)


async def test_checks_take_most_of_the_cpu_if_their_votes_would_expire(
    harness: ProberHarness, autojump_clock: MockClock
) -> None:
    async with harness.run_prober(age_s_max=2.0):
        await trio.sleep(10)
        harness.check_starts.clear()
        harness.reports.clear()
        await trio.sleep(10)
    assert len(harness.check_starts) * CHECK_COST_S == pytest.approx(8, abs=0.5)
    assert {vote for report in harness.reports for vote in report.votes} == {UP}


@pytest.mark.parametrize("failure", [failed("HTTP 500"), NO_RESPONSE], ids=["error", "silent"])
async def test_failed_server_is_voted_down_and_slow_ones_stay_up(
    harness: ProberHarness, failure: CheckResult | None, autojump_clock: MockClock
) -> None:
    """Rule 3.2 of `checks.md`."""
    harness.check_duration_s = 0.9
    async with harness.run_prober():
        await trio.sleep(10)
        harness.reports.clear()
        harness.results_by_monitor = dict.fromkeys(MONITORS[1::3], failure)
        await trio.sleep(15)
    assert set(harness.last_report.votes[1::3]) == {DOWN}
    for report in harness.reports:
        assert {*report.votes[0::3], *report.votes[2::3]} == {UP}
