"""The prober with scripted checks on a mock clock, and then on real sockets."""

from __future__ import annotations

import itertools
import os
from collections.abc import Callable, Collection

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.net.clock import FakeClock
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.web.http import TrustStore
from dnslb.sources.prober.prober import KEEP_ALIVE_S, REPORT_RATE, Prober
from dnslb.sources.prober.result import SUCCESS, CheckResult, RunningCheck, not_checked
from dnslb.sources.prober.scheduling.probe import Check
from dnslb.sources.prober.scheduling.report import EARLY_REPORT_BURST, EARLY_VOTES_RATE
from dnslb.sources.prober.scheduling.schedule import RECHECK_BURST, RECHECK_RATE
from dnslb.sources.prober.scheduling.vote import NOT_CHECKED_LATELY, NOT_CHECKED_YET
from tests.reasons import texts
from tests.sources.prober import endpoints
from tests.sources.prober.prober_harness import HANGS, REFUSED, FakeChecks, ProberHarness, tcp


async def test_reports_are_incomplete_until_every_monitor_is_checked(
    autojump_clock: MockClock,
) -> None:
    probing = ProberHarness(tcp(1), tcp(2), tcp(3))
    probing.takes_s = 0.01
    probing.answers[tcp(3)] = REFUSED
    async with probing.probed():
        await trio.sleep(5)
    first, *_, last = probing.reports
    assert (first.votes, first.complete) == (bytes(3), False)
    assert first.reasons == dict.fromkeys(range(3), NOT_CHECKED_YET)
    assert (last.votes, last.complete) == (bytes([UP, UP, DOWN]), True)
    assert texts(last.reasons) == {2: "connection refused"}
    assert {report.agent for report in probing.reports} == {"fra-1"}
    assert {report.via for report in probing.reports} == {"prober"}
    completes = [report.complete for report in probing.reports]
    assert completes == sorted(completes)
    told = next(report for report in probing.reports if report.complete)
    assert NOT_CHECKED_YET not in told.reasons.values()


async def test_reports_are_stamped_by_the_clock(autojump_clock: MockClock) -> None:
    probing = ProberHarness(tcp(1))
    async with probing.probed():
        await trio.sleep(12)
    started = FakeClock(wall_at=0).now().wall
    for report in probing.reports:
        assert 0 <= report.arrived_mono <= started
        assert report.arrived_wall - report.arrived_mono == pytest.approx(1_767_225_600.0)


async def test_unchanged_votes_are_reported_every_keep_alive_interval(
    autojump_clock: MockClock,
) -> None:
    probing = ProberHarness(tcp(1))
    async with probing.probed():
        await trio.sleep(1)
        probing.reports.clear()
        await trio.sleep(60)
    instants = [report.arrived_mono for report in probing.reports]
    assert len(instants) in (5, 6)
    for before, after in itertools.pairwise(instants):
        assert after - before == pytest.approx(KEEP_ALIVE_S, abs=0.1)
    assert {report.votes for report in probing.reports} == {bytes([UP])}


async def test_reports_are_renewed_before_they_expire(
    autojump_clock: MockClock,
) -> None:
    """However short a report counts, and also after a reload has changed that."""
    probing = ProberHarness(tcp(1))
    async with probing.probed(age_s_max=3) as prober:
        for age_s_max in (3.0, 1.5):
            prober.set_report_max_age(age_s_max)
            await trio.sleep(age_s_max)
            probing.reports.clear()
            await trio.sleep(20)
            instants = [report.arrived_mono for report in probing.reports]
            gaps = [after - before for before, after in itertools.pairwise(instants)]
            assert max(gaps) < age_s_max / 2


async def test_changed_vote_or_first_failure_triggers_report(autojump_clock: MockClock) -> None:
    monitor = tcp(1, fall=3)
    probing = ProberHarness(monitor)
    async with probing.probed(keep_alive_s=1000, age_s_max=3000):
        await trio.sleep(5.5)
        probing.reports.clear()
        probing.answers[monitor] = REFUSED
        await trio.sleep(0.55)  # one failure, its first follow-up
        probing.answers[monitor] = SUCCESS
        await trio.sleep(5)
        (doubt,) = probing.reports
        assert (doubt.votes, texts(doubt.reasons)) == (bytes([UP]), {0: "connection refused"})
        probing.answers[monitor] = REFUSED
        await trio.sleep(2)
        probing.answers[monitor] = HANGS
        await trio.sleep(5)
    assert [report.votes for report in probing.reports[1:]] == [bytes([UP]), bytes([DOWN])]


async def test_lost_packets_cost_few_reports(autojump_clock: MockClock) -> None:
    monitors = [tcp(n) for n in range(1, 1001)]
    probing = ProberHarness(*monitors)
    async with probing.probed(keep_alive_s=1000, age_s_max=3000):
        await trio.sleep(5)
        probing.reports.clear()
        for first in range(0, len(monitors), 25):
            probing.answers = dict.fromkeys(monitors[first : first + 25], REFUSED)
            await trio.sleep(1.0)
            probing.answers = {}
            await trio.sleep(0.02)
    doubts = [report for report in probing.reports if DOWN not in report.votes]
    assert len(doubts) <= EARLY_REPORT_BURST + 41 * EARLY_VOTES_RATE / len(monitors)


async def test_failure_seen_by_other_agent_triggers_immediate_recheck(
    autojump_clock: MockClock,
) -> None:
    monitors = [tcp(n, interval_s=60) for n in range(1, 1001)]
    probing = ProberHarness(*monitors)
    async with probing.probed() as prober:
        await trio.sleep(5)
        probing.starts.clear()
        prober.recheck_if_up([tcp(5000), *monitors])
        await trio.sleep(0.01)
        assert RECHECK_BURST <= len(probing.starts) < RECHECK_BURST * 1.2
        await trio.sleep(0.99)
        assert len(probing.starts) < RECHECK_BURST + RECHECK_RATE * 1.2
        probing.answers = dict.fromkeys(monitors, REFUSED)
        await trio.sleep(70)
        probing.starts.clear()
        prober.recheck_if_up(monitors)
        await trio.sleep(0.01)
        assert len(probing.starts) < 10, "it knows by itself"


@pytest.mark.parametrize(("vote", "answer"), [(UP, REFUSED), (DOWN, SUCCESS)])
async def test_requested_recheck_returns_when_new_checks_have_decided(
    vote: int, answer: CheckResult, autojump_clock: MockClock
) -> None:
    monitor = tcp(1, interval_s=60)
    probing = ProberHarness(monitor)
    probing.answers[monitor] = SUCCESS if vote == UP else REFUSED
    async with probing.probed() as prober:
        await trio.sleep(590)
        assert probing.last.votes == bytes([vote])
        probing.answers[monitor] = answer
        began_at = trio.current_time()
        await prober.recheck_and_wait([monitor, tcp(5000)])
        assert trio.current_time() - began_at < 0.2
        with trio.fail_after(0.1):
            while probing.last.votes != bytes([DOWN if vote == UP else UP]):
                await probing.told.wait()


async def test_mass_failure_is_reported_at_limited_rate(autojump_clock: MockClock) -> None:
    monitors = [tcp(n, fall=1) for n in range(1, 1001)]
    probing = ProberHarness(*monitors)
    async with probing.probed():
        await trio.sleep(5)
        probing.reports.clear()
        probing.answers = dict.fromkeys(monitors, REFUSED)
        await trio.sleep(1.1)
    assert probing.last.votes == bytes([DOWN]) * 1000
    assert 10 < len(probing.reports) <= REPORT_RATE * 1.1


async def test_changed_monitor_list_triggers_immediate_report(autojump_clock: MockClock) -> None:
    probing = ProberHarness(tcp(1), tcp(2))
    probing.takes_s = 0.01
    async with probing.probed():
        await trio.sleep(5)
        probing.monitors.set(MonitorList((tcp(3), tcp(2))))
        await trio.sleep(0.001)
        assert probing.last.monitors is probing.monitors.value
        assert (probing.last.votes, probing.last.complete) == (bytes([UNKNOWN, UP]), False)
        await trio.sleep(1.1)
        assert (probing.last.votes, probing.last.complete) == (bytes([UP, UP]), True)
        probing.monitors.set(MonitorList())
        await trio.sleep(0.1)
        assert (probing.last.votes, probing.last.complete) == (b"", True)
        checked = len(probing.starts)
        await trio.sleep(10)
        assert len(probing.starts) == checked


async def test_a_hanging_endpoint_is_down_after_two_time_outs(autojump_clock: MockClock) -> None:
    probing = ProberHarness(tcp(1), tcp(2, timeout_s=2))
    probing.takes_s = 0.01
    async with probing.probed() as prober:
        await trio.sleep(10)
        probing.answers[tcp(2, timeout_s=2)] = HANGS
        died_at = trio.current_time()
        while probing.last.votes != bytes([UP, DOWN]):
            await probing.told.wait()
        assert trio.current_time() - died_at <= 1.1 + 0.2 + 2 * 2
        assert texts(probing.last.reasons) == {1: "timed out after 2 s"}
        assert prober.counts.timed_out == 2
        assert probing.cancelled == 2


async def test_local_error_yields_unknown_instead_of_down(autojump_clock: MockClock) -> None:
    probing = ProberHarness(tcp(1), tcp(2))
    async with probing.probed():
        await trio.sleep(5)
        trouble = not_checked("this process has too many open files")
        probing.answers = dict.fromkeys((tcp(1), tcp(2)), trouble)
        await trio.sleep(20)
        assert probing.last.votes == bytes([UNKNOWN, UNKNOWN])
        assert probing.last.reasons == dict.fromkeys((0, 1), trouble.reason)
        assert DOWN not in b"".join(report.votes for report in probing.reports)
        probing.answers = {}
        await trio.sleep(1.1)
        assert probing.last.votes == bytes([UP, UP])


async def test_reported_stall_discards_checks_in_flight(autojump_clock: MockClock) -> None:
    monitor = tcp(1, interval_s=10, timeout_s=5)
    probing = ProberHarness(monitor, tcp(2, interval_s=100))
    probing.takes_s = 3.0
    async with probing.probed() as prober:
        await trio.sleep(20.5)
        assert probing.last.complete
        assert prober.in_flight == 1
        probing.reports.clear()
        probing.answers[monitor] = REFUSED
        prober.discard_in_flight()
        await trio.sleep(0.01)
        assert monitor in [checked for at, checked in probing.starts if at >= 20.5]
        assert prober.counts.discarded == 1
        await trio.sleep(2.5)
        assert [report for report in probing.reports if report.complete] == []
        await trio.sleep(1.0)
        assert probing.last.complete
        since_stall = [monitor for at, monitor in probing.starts if at >= 20.5]
        assert set(since_stall) == set(probing.monitors.value.monitors)


async def test_unreported_stall_is_detected(mock_clock: MockClock) -> None:
    mock_clock.autojump_threshold = 0
    monitor = tcp(1, fall=1)
    probing = ProberHarness(monitor)
    probing.takes_s = 0.01
    async with probing.probed() as prober:
        await trio.sleep(5.5)
        probing.answers[monitor] = HANGS
        await trio.sleep(1.0)
        assert prober.in_flight == 1
        probing.answers[monitor] = SUCCESS
        mock_clock.jump(60.0)
        await trio.sleep(0.5)
        assert prober.counts.discarded == 1
        assert prober.counts.timed_out == 0
        await trio.sleep(2)
    assert DOWN not in b"".join(report.votes for report in probing.reports)
    assert probing.last.complete


async def test_a_stall_within_a_long_time_out_is_noticed(mock_clock: MockClock) -> None:
    mock_clock.autojump_threshold = 0
    monitor = tcp(1, interval_s=10, timeout_s=8, fall=1)
    probing = ProberHarness(monitor)
    probing.answers[monitor] = HANGS
    async with probing.probed() as prober:
        await trio.sleep(2)
        assert (prober.in_flight, prober.counts.discarded) == (1, 0)
        mock_clock.jump(3.0)
        await trio.sleep(0.01)
        assert prober.counts.discarded == 1
        await trio.sleep(7.9)
        assert prober.counts.timed_out == 0


async def test_a_stall_while_checks_are_started_is_noticed(mock_clock: MockClock) -> None:
    mock_clock.autojump_threshold = 0
    hanging, other = tcp(1, fall=1), tcp(2)
    probing = ProberHarness(hanging, other)
    stalls: list[float] = []

    class Stalling(FakeChecks):
        def start(
            self, key: Check, monitor: Monitor, names: Collection[str] = ()
        ) -> RunningCheck | CheckResult:
            if monitor is other and probing.answers and not stalls:
                stalls.append(trio.current_time())
                mock_clock.jump(1.5)
            return super().start(key, monitor, names)

    prober = Prober(
        "fra-1",
        clock=FakeClock(),
        concurrency=1000,
        open_checks=lambda nursery, _, wake: Stalling(probing, nursery, wake),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(prober.run, probing.deliver, probing.monitors)
        await trio.sleep(4.9)
        probing.answers[hanging] = HANGS
        await trio.sleep(2.5)
        assert stalls
        assert (prober.in_flight, prober.counts.timed_out) == (1, 0)
        nursery.cancel_scope.cancel()


async def test_votes_become_unknown_without_recent_check(autojump_clock: MockClock) -> None:
    probing = ProberHarness(*(tcp(n, timeout_s=60) for n in range(1, 4)))
    prober = Prober(
        "fra-1",
        clock=FakeClock(),
        concurrency=1,
        open_checks=lambda nursery, _, wake: FakeChecks(probing, nursery, wake),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(prober.run, probing.deliver, probing.monitors)
        await trio.sleep(5)
        assert probing.last.votes == bytes([UP] * 3)
        probing.answers = dict.fromkeys(probing.monitors.value.monitors, HANGS)
        await trio.sleep(120)
        # The second's turn came last: it has waited for both others to time out.
        assert probing.last.votes[1] == UNKNOWN
        assert probing.last.reasons[1] == NOT_CHECKED_LATELY
        nursery.cancel_scope.cancel()


async def test_certificates_are_read_when_https_is_in_the_list(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    prepared: list[int] = []

    async def prepare(_: TrustStore) -> None:
        await trio.lowlevel.checkpoint()
        prepared.append(len(probing.starts))

    monkeypatch.setattr(TrustStore, "prepare", prepare)
    probing = ProberHarness(tcp(1), Monitor("http", "192.0.2.1", 80))
    async with probing.probed():
        await trio.sleep(1)
        assert prepared == []
        probing.monitors.set(MonitorList((Monitor("https", "192.0.2.1", 443),)))
        await trio.sleep(0.1)
        assert [m.protocol for _, m in probing.starts[: prepared[0]]].count("https") == 0
        assert len(prepared) == 1


async def test_failure_and_recovery_are_detected_on_real_sockets() -> None:
    opened: list[CheckRunner[Check]] = []

    def opening(
        nursery: trio.Nursery, trust: TrustStore, wake: Callable[[], None]
    ) -> CheckRunner[Check]:
        opened.append(CheckRunner(nursery, trust, wake))
        return opened[-1]

    async def wait_votes(probing: ProberHarness, votes: list[int]) -> None:
        with trio.fail_after(60):
            while not probing.reports or probing.last.votes != bytes(votes):
                await probing.told.wait()

    status = [200]

    async def serve(stream: trio.abc.Stream) -> None:
        await stream.receive_some(4096)
        await stream.send_all(b"HTTP/1.1 %d Hm\r\n\r\n" % status[0])

    before = set(os.listdir("/proc/self/fd"))
    async with endpoints.serving(serve) as port, trio.open_nursery() as nursery:
        with endpoints.refusing() as refusing, endpoints.silent() as silent:
            probing = ProberHarness(
                Monitor("http", "127.0.0.1", port, interval_s=0.1),
                Monitor("tcp", "127.0.0.1", port, interval_s=0.1),
                Monitor("tcp", "127.0.0.1", refusing, interval_s=0.1),
                Monitor("tcp", "127.0.0.1", silent, interval_s=0.1, timeout_s=0.1),
                Monitor("none", "127.0.0.1", silent),
            )
            prober = Prober("fra-1", open_checks=opening)
            nursery.start_soon(prober.run, probing.deliver, probing.monitors)
            await wait_votes(probing, [UP, UP, DOWN, DOWN, UP])
            assert texts(probing.last.reasons) == {
                2: "connection refused",
                3: "timed out after 0.1 s",
            }
            trips = [prober.round_trip_s(monitor) for monitor in probing.monitors.value.monitors]
            assert all(trip_s is not None and 0 < trip_s < 1 for trip_s in trips[:2])
            assert trips[3:] == [None, None]
            status[0] = 503
            await wait_votes(probing, [DOWN, UP, DOWN, DOWN, UP])
            assert texts(probing.last.reasons)[0] == "HTTP 503"
            status[0] = 204
            await wait_votes(probing, [UP, UP, DOWN, DOWN, UP])
            nursery.cancel_scope.cancel()
    assert len(opened) == 1
    assert set(os.listdir("/proc/self/fd")) == before
