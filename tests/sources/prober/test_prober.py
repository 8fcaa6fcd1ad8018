"""The prober with scripted checks on a mock clock, and then on real sockets."""

import itertools
from collections.abc import Callable, Collection

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.prober import KEEP_ALIVE_S, REPORTS_PER_S_MAX, Prober
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, RunningCheck, inconclusive
from dnslb.sources.prober.scheduling.probe import Check
from dnslb.sources.prober.scheduling.rechecks import RECHECK_BURST, RECHECKS_PER_S
from dnslb.sources.prober.scheduling.report import EARLY_REPORT_BURST, EARLY_REPORT_VOTES_PER_S
from dnslb.sources.prober.scheduling.vote import NOT_CHECKED_YET, STALE_RESULT
from tests.fake_clock import FakeClock
from tests.leaks import ProcessSnapshot
from tests.reasons import reason_texts
from tests.sources.prober import endpoints
from tests.sources.prober.prober_harness import (
    NO_RESPONSE,
    REFUSED_RESULT,
    FakeCheckRunner,
    ProberHarness,
    tcp_monitor,
)


async def test_reports_are_incomplete_until_every_monitor_is_checked(
    autojump_clock: MockClock,
) -> None:
    harness = ProberHarness(tcp_monitor(1), tcp_monitor(2), tcp_monitor(3))
    harness.check_duration_s = 0.01
    harness.results_by_monitor[tcp_monitor(3)] = REFUSED_RESULT
    async with harness.run_prober():
        await trio.sleep(5)
    first_report, *_, last_report = harness.reports
    assert (first_report.votes, first_report.complete) == (bytes(3), False)
    assert first_report.reasons == dict.fromkeys(range(3), NOT_CHECKED_YET)
    assert (last_report.votes, last_report.complete) == (bytes([UP, UP, DOWN]), True)
    assert reason_texts(last_report.reasons) == {2: "connection refused"}
    assert {report.agent for report in harness.reports} == {"fra-1"}
    assert {report.via for report in harness.reports} == {"prober"}
    complete_flags = [report.complete for report in harness.reports]
    assert complete_flags == sorted(complete_flags)
    complete_report = next(report for report in harness.reports if report.complete)
    assert NOT_CHECKED_YET not in complete_report.reasons.values()


async def test_reports_are_stamped_by_the_clock(autojump_clock: MockClock) -> None:
    harness = ProberHarness(tcp_monitor(1))
    async with harness.run_prober():
        await trio.sleep(12)
    elapsed_s = FakeClock(wall_at=0).now().wall
    for report in harness.reports:
        assert 0 <= report.arrived_mono <= elapsed_s
        assert report.arrived_wall - report.arrived_mono == pytest.approx(1_767_225_600.0)


async def test_unchanged_votes_are_reported_every_keep_alive_interval(
    autojump_clock: MockClock,
) -> None:
    harness = ProberHarness(tcp_monitor(1))
    async with harness.run_prober():
        await trio.sleep(1)
        harness.reports.clear()
        await trio.sleep(60)
    report_times = [report.arrived_mono for report in harness.reports]
    assert len(report_times) in (5, 6)
    for prev_time, next_time in itertools.pairwise(report_times):
        assert next_time - prev_time == pytest.approx(KEEP_ALIVE_S, abs=0.1)
    assert {report.votes for report in harness.reports} == {bytes([UP])}


async def test_reports_are_renewed_before_they_expire(
    autojump_clock: MockClock,
) -> None:
    """However short a report counts, and also after a reload has changed that."""
    harness = ProberHarness(tcp_monitor(1))
    async with harness.run_prober(age_s_max=3) as prober:
        for age_s_max in (3.0, 1.5):
            prober.set_report_max_age(age_s_max)
            await trio.sleep(age_s_max)
            harness.reports.clear()
            await trio.sleep(20)
            report_times = [report.arrived_mono for report in harness.reports]
            gaps = [
                next_time - prev_time for prev_time, next_time in itertools.pairwise(report_times)
            ]
            assert max(gaps) < age_s_max / 2


async def test_changed_vote_or_first_failure_triggers_report(autojump_clock: MockClock) -> None:
    monitor = tcp_monitor(1, fall=3)
    harness = ProberHarness(monitor)
    async with harness.run_prober(keep_alive_s=1000, age_s_max=3000):
        await trio.sleep(5.5)
        harness.reports.clear()
        harness.results_by_monitor[monitor] = REFUSED_RESULT
        await trio.sleep(0.55)  # one failure, its first follow-up
        harness.results_by_monitor[monitor] = PASS_RESULT
        await trio.sleep(5)
        (early_report,) = harness.reports
        assert (early_report.votes, reason_texts(early_report.reasons)) == (
            bytes([UP]),
            {0: "connection refused"},
        )
        harness.results_by_monitor[monitor] = REFUSED_RESULT
        await trio.sleep(2)
        harness.results_by_monitor[monitor] = NO_RESPONSE
        await trio.sleep(5)
    assert [report.votes for report in harness.reports[1:]] == [bytes([UP]), bytes([DOWN])]


@pytest.mark.slow
async def test_lost_packets_cost_few_reports(autojump_clock: MockClock) -> None:
    monitors = [tcp_monitor(n) for n in range(1, 1001)]
    harness = ProberHarness(*monitors)
    async with harness.run_prober(keep_alive_s=1000, age_s_max=3000):
        await trio.sleep(5)
        harness.reports.clear()
        for offset in range(0, len(monitors), 25):
            harness.results_by_monitor = dict.fromkeys(
                monitors[offset : offset + 25], REFUSED_RESULT
            )
            await trio.sleep(1.0)
            harness.results_by_monitor = {}
            await trio.sleep(0.02)
    early_reports = [report for report in harness.reports if DOWN not in report.votes]
    assert len(early_reports) <= EARLY_REPORT_BURST + 41 * EARLY_REPORT_VOTES_PER_S / len(monitors)


@pytest.mark.slow
async def test_failure_seen_by_other_agent_triggers_immediate_recheck(
    autojump_clock: MockClock,
) -> None:
    monitors = [tcp_monitor(n, interval_s=60) for n in range(1, 1001)]
    harness = ProberHarness(*monitors)
    async with harness.run_prober() as prober:
        await trio.sleep(5)
        harness.check_starts.clear()
        prober.recheck_if_up([tcp_monitor(5000), *monitors])
        await trio.sleep(0.01)
        assert RECHECK_BURST <= len(harness.check_starts) < RECHECK_BURST * 1.2
        await trio.sleep(0.99)
        assert len(harness.check_starts) < RECHECK_BURST + RECHECKS_PER_S * 1.2
        harness.results_by_monitor = dict.fromkeys(monitors, REFUSED_RESULT)
        await trio.sleep(70)
        harness.check_starts.clear()
        prober.recheck_if_up(monitors)
        await trio.sleep(0.01)
        assert len(harness.check_starts) < 10, "it knows by itself"


@pytest.mark.parametrize(("initial_vote", "result"), [(UP, REFUSED_RESULT), (DOWN, PASS_RESULT)])
async def test_requested_recheck_returns_when_new_checks_have_decided(
    initial_vote: int, result: CheckResult, autojump_clock: MockClock
) -> None:
    monitor = tcp_monitor(1, interval_s=60)
    harness = ProberHarness(monitor)
    harness.results_by_monitor[monitor] = PASS_RESULT if initial_vote == UP else REFUSED_RESULT
    async with harness.run_prober() as prober:
        await trio.sleep(590)
        assert harness.last_report.votes == bytes([initial_vote])
        harness.results_by_monitor[monitor] = result
        began_at = trio.current_time()
        await prober.recheck_and_wait([monitor, tcp_monitor(5000)], began_at)
        assert trio.current_time() - began_at < 0.2
        with trio.fail_after(0.1):
            while harness.last_report.votes != bytes([DOWN if initial_vote == UP else UP]):
                await harness.report_event.wait()


@pytest.mark.slow
async def test_mass_failure_is_reported_at_limited_rate(autojump_clock: MockClock) -> None:
    monitors = [tcp_monitor(n, fall=1) for n in range(1, 1001)]
    harness = ProberHarness(*monitors)
    async with harness.run_prober():
        await trio.sleep(5)
        harness.reports.clear()
        harness.results_by_monitor = dict.fromkeys(monitors, REFUSED_RESULT)
        await trio.sleep(1.1)
    assert harness.last_report.votes == bytes([DOWN]) * 1000
    assert 10 < len(harness.reports) <= REPORTS_PER_S_MAX * 1.1


async def test_changed_monitor_list_triggers_immediate_report(autojump_clock: MockClock) -> None:
    harness = ProberHarness(tcp_monitor(1), tcp_monitor(2))
    harness.check_duration_s = 0.01
    async with harness.run_prober():
        await trio.sleep(5)
        harness.monitors.set(MonitorList((tcp_monitor(3), tcp_monitor(2))))
        await trio.sleep(0.001)
        assert harness.last_report.monitors is harness.monitors.value
        assert (harness.last_report.votes, harness.last_report.complete) == (
            bytes([UNKNOWN, UP]),
            False,
        )
        await trio.sleep(1.1)
        assert (harness.last_report.votes, harness.last_report.complete) == (bytes([UP, UP]), True)
        harness.monitors.set(MonitorList())
        await trio.sleep(0.1)
        assert (harness.last_report.votes, harness.last_report.complete) == (b"", True)
        check_count = len(harness.check_starts)
        await trio.sleep(10)
        assert len(harness.check_starts) == check_count


async def test_a_hanging_endpoint_is_down_after_two_time_outs(autojump_clock: MockClock) -> None:
    harness = ProberHarness(tcp_monitor(1), tcp_monitor(2, timeout_s=2))
    harness.check_duration_s = 0.01
    async with harness.run_prober() as prober:
        await trio.sleep(10)
        harness.results_by_monitor[tcp_monitor(2, timeout_s=2)] = NO_RESPONSE
        failed_at = trio.current_time()
        while harness.last_report.votes != bytes([UP, DOWN]):
            await harness.report_event.wait()
        assert trio.current_time() - failed_at <= 1.1 + 0.2 + 2 * 2
        assert reason_texts(harness.last_report.reasons) == {1: "timed out after 2 s"}
        assert prober.counts.timeout_count == 2
        assert harness.cancel_count == 2


async def test_local_error_yields_unknown_instead_of_down(autojump_clock: MockClock) -> None:
    harness = ProberHarness(tcp_monitor(1), tcp_monitor(2))
    async with harness.run_prober():
        await trio.sleep(5)
        local_error_result = inconclusive("this process has too many open files")
        harness.results_by_monitor = dict.fromkeys(
            (tcp_monitor(1), tcp_monitor(2)), local_error_result
        )
        await trio.sleep(20)
        assert harness.last_report.votes == bytes([UNKNOWN, UNKNOWN])
        assert harness.last_report.reasons == dict.fromkeys((0, 1), local_error_result.reason)
        assert DOWN not in b"".join(report.votes for report in harness.reports)
        harness.results_by_monitor = {}
        await trio.sleep(1.1)
        assert harness.last_report.votes == bytes([UP, UP])


async def test_reported_stall_discards_checks_in_flight(autojump_clock: MockClock) -> None:
    monitor = tcp_monitor(1, interval_s=10, timeout_s=5)
    harness = ProberHarness(monitor, tcp_monitor(2, interval_s=100))
    harness.check_duration_s = 3.0
    async with harness.run_prober() as prober:
        await trio.sleep(20.5)
        assert harness.last_report.complete
        assert prober.in_flight_count == 1
        harness.reports.clear()
        harness.results_by_monitor[monitor] = REFUSED_RESULT
        prober.discard_in_flight()
        await trio.sleep(0.01)
        assert monitor in [
            checked_monitor for start, checked_monitor in harness.check_starts if start >= 20.5
        ]
        assert prober.counts.discarded_count == 1
        await trio.sleep(2.5)
        assert [report for report in harness.reports if report.complete] == []
        await trio.sleep(1.0)
        assert harness.last_report.complete
        rechecked_monitors = [monitor for start, monitor in harness.check_starts if start >= 20.5]
        assert set(rechecked_monitors) == set(harness.monitors.value.monitors)


async def test_unreported_stall_is_detected(mock_clock: MockClock) -> None:
    mock_clock.autojump_threshold = 0
    monitor = tcp_monitor(1, fall=1)
    harness = ProberHarness(monitor)
    harness.check_duration_s = 0.01
    async with harness.run_prober() as prober:
        await trio.sleep(5.5)
        harness.results_by_monitor[monitor] = NO_RESPONSE
        await trio.sleep(1.0)
        assert prober.in_flight_count == 1
        harness.results_by_monitor[monitor] = PASS_RESULT
        mock_clock.jump(60.0)
        await trio.sleep(0.5)
        assert prober.counts.discarded_count == 1
        assert prober.counts.timeout_count == 0
        await trio.sleep(2)
    assert DOWN not in b"".join(report.votes for report in harness.reports)
    assert harness.last_report.complete


async def test_a_stall_within_a_long_time_out_is_noticed(mock_clock: MockClock) -> None:
    mock_clock.autojump_threshold = 0
    monitor = tcp_monitor(1, interval_s=10, timeout_s=8, fall=1)
    harness = ProberHarness(monitor)
    harness.results_by_monitor[monitor] = NO_RESPONSE
    async with harness.run_prober() as prober:
        await trio.sleep(2)
        assert (prober.in_flight_count, prober.counts.discarded_count) == (1, 0)
        mock_clock.jump(3.0)
        await trio.sleep(0.01)
        assert prober.counts.discarded_count == 1
        await trio.sleep(7.9)
        assert prober.counts.timeout_count == 0


async def test_a_stall_while_checks_are_started_is_noticed(mock_clock: MockClock) -> None:
    mock_clock.autojump_threshold = 0
    hung_monitor, other_monitor = tcp_monitor(1, fall=1), tcp_monitor(2)
    harness = ProberHarness(hung_monitor, other_monitor)
    stall_times: list[float] = []

    class StallingCheckRunner(FakeCheckRunner):
        def start(
            self, key: Check, monitor: Monitor, names: Collection[str] = ()
        ) -> RunningCheck | CheckResult:
            if monitor is other_monitor and harness.results_by_monitor and not stall_times:
                stall_times.append(trio.current_time())
                mock_clock.jump(1.5)
            return super().start(key, monitor, names)

    prober = Prober(
        "fra-1",
        clock=FakeClock(),
        concurrency=1000,
        open_backend=lambda nursery, _, wake: StallingCheckRunner(harness, nursery, wake),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(prober.run, harness.deliver, harness.monitors)
        await trio.sleep(4.9)
        harness.results_by_monitor[hung_monitor] = NO_RESPONSE
        await trio.sleep(2.5)
        assert stall_times
        assert (prober.in_flight_count, prober.counts.timeout_count) == (1, 0)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_votes_become_unknown_without_recent_check(autojump_clock: MockClock) -> None:
    harness = ProberHarness(*(tcp_monitor(n, timeout_s=60) for n in range(1, 4)))
    prober = Prober(
        "fra-1",
        clock=FakeClock(),
        concurrency=1,
        open_backend=lambda nursery, _, wake: FakeCheckRunner(harness, nursery, wake),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(prober.run, harness.deliver, harness.monitors)
        await trio.sleep(5)
        assert harness.last_report.votes == bytes([UP] * 3)
        harness.results_by_monitor = dict.fromkeys(harness.monitors.value.monitors, NO_RESPONSE)
        await trio.sleep(120)
        # The second's turn came last: it has waited for both others to time out.
        assert harness.last_report.votes[1] == UNKNOWN
        assert harness.last_report.reasons[1] == STALE_RESULT
        nursery.cancel_scope.cancel()


async def test_certificates_are_read_when_https_is_in_the_list(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    check_counts_at_reload: list[int] = []

    async def record_ca_reload(_: TrustStore) -> None:
        await trio.lowlevel.checkpoint()
        check_counts_at_reload.append(len(harness.check_starts))

    monkeypatch.setattr(TrustStore, "reload_cas", record_ca_reload)
    harness = ProberHarness(tcp_monitor(1), Monitor("http", "192.0.2.1", 80))
    async with harness.run_prober():
        await trio.sleep(1)
        assert check_counts_at_reload == []
        harness.monitors.set(MonitorList((Monitor("https", "192.0.2.1", 443),)))
        await trio.sleep(0.1)
        assert [m.protocol for _, m in harness.check_starts[: check_counts_at_reload[0]]].count(
            "https"
        ) == 0
        assert len(check_counts_at_reload) == 1


async def test_failure_and_recovery_are_detected_on_real_sockets() -> None:
    runners: list[CheckRunner[Check]] = []

    def open_runner(
        nursery: trio.Nursery, trust_store: TrustStore, wake: Callable[[], None]
    ) -> CheckRunner[Check]:
        runners.append(CheckRunner(nursery, trust_store, wake))
        return runners[-1]

    async def wait_votes(harness: ProberHarness, votes: list[int]) -> None:
        with trio.fail_after(60):
            while not harness.reports or harness.last_report.votes != bytes(votes):
                await harness.report_event.wait()

    status = [200]

    async def serve(stream: trio.abc.Stream) -> None:
        await stream.receive_some(4096)
        await stream.send_all(b"HTTP/1.1 %d Hm\r\n\r\n" % status[0])

    snapshot = ProcessSnapshot()
    async with endpoints.run_endpoint(serve) as port, trio.open_nursery() as nursery:
        with endpoints.refusing_port() as closed_port, endpoints.timeout_port() as timeout_port:
            harness = ProberHarness(
                Monitor("http", "127.0.0.1", port, interval_s=0.1),
                Monitor("tcp", "127.0.0.1", port, interval_s=0.1),
                Monitor("tcp", "127.0.0.1", closed_port, interval_s=0.1),
                Monitor("tcp", "127.0.0.1", timeout_port, interval_s=0.1, timeout_s=0.1),
                Monitor("none", "127.0.0.1", timeout_port),
            )
            prober = Prober("fra-1", open_backend=open_runner)
            nursery.start_soon(prober.run, harness.deliver, harness.monitors)
            await wait_votes(harness, [UP, UP, DOWN, DOWN, UP])
            assert reason_texts(harness.last_report.reasons) == {
                2: "connection refused",
                3: "timed out after 0.1 s",
            }
            rtts = [prober.round_trip_s(monitor) for monitor in harness.monitors.value.monitors]
            assert all(rtt_s is not None and 0 < rtt_s < 1 for rtt_s in rtts[:2])
            assert rtts[3:] == [None, None]
            status[0] = 503
            await wait_votes(harness, [DOWN, UP, DOWN, DOWN, UP])
            assert reason_texts(harness.last_report.reasons)[0] == "HTTP 503"
            status[0] = 204
            await wait_votes(harness, [UP, UP, DOWN, DOWN, UP])
            nursery.cancel_scope.cancel()
    assert len(runners) == 1
    assert not snapshot.new_descriptors()
