"""The replay source under a mock clock, and the files it reads."""

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.errors import ConfigError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from dnslb.net.watchable import Watchable
from tests.doubles import replay
from tests.doubles.replay import RecordedReport, ReplaySource
from tests.fake_clock import FakeClock
from tests.reasons import reason_texts

WEB_MONITOR = Monitor("http", "192.0.2.1", 80)
MAIL_MONITOR = Monitor("tcp", "192.0.2.2", 25)
MONITORS = MonitorList((WEB_MONITOR, MAIL_MONITOR))


@contextlib.asynccontextmanager
async def run_replay(
    monitors: Watchable[MonitorList], *recorded_reports: RecordedReport
) -> AsyncIterator[list[Report]]:
    reports: list[Report] = []

    async def deliver(report: Report) -> None:
        await trio.lowlevel.checkpoint()
        reports.append(report)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ReplaySource(recorded_reports, clock=FakeClock()).run, deliver, monitors)
        yield reports
        nursery.cancel_scope.cancel()


async def test_reports_are_delivered_at_recorded_times(autojump_clock: MockClock) -> None:
    await trio.sleep(100)
    recorded_reports = (
        RecordedReport(0.0, "a", {WEB_MONITOR.url: UP}, complete=False),
        RecordedReport(5.0, "b", {WEB_MONITOR.url: DOWN}, {WEB_MONITOR.url: "connection refused"}),
        RecordedReport(5.0, "a", {WEB_MONITOR.url: UP, MAIL_MONITOR.url: UP}),
        RecordedReport(3600.0, "a", {}),
    )
    async with run_replay(Watchable(MONITORS), *recorded_reports) as reports:
        await trio.sleep(4000)
    assert [(r.arrived_mono, r.agent, r.votes, r.complete) for r in reports] == [
        (100.0, "a", bytes([UP, UNKNOWN]), False),
        (105.0, "b", bytes([DOWN, UNKNOWN]), True),
        (105.0, "a", bytes([UP, UP]), True),
        (3700.0, "a", bytes([UNKNOWN, UNKNOWN]), True),
    ]
    assert reason_texts(reports[1].reasons) == {0: "connection refused"}
    assert {report.age_s for report in reports} == {0.0}
    assert {report.via for report in reports} == {"replay"}
    assert reports[0].arrived_wall == 1_767_225_700.0


async def test_changed_monitor_list_redelivers_latest_reports_with_their_age(
    autojump_clock: MockClock,
) -> None:
    monitors = Watchable(MONITORS)
    recorded_reports = (
        RecordedReport(0.0, "a", {WEB_MONITOR.url: UP, MAIL_MONITOR.url: UP}),
        RecordedReport(1.0, "a", {WEB_MONITOR.url: UP, MAIL_MONITOR.url: DOWN}),
        RecordedReport(2.0, "b", {MAIL_MONITOR.url: UP}),
        RecordedReport(100.0, "b", {MAIL_MONITOR.url: DOWN}),
    )
    async with run_replay(monitors, *recorded_reports) as reports:
        await trio.sleep(10)
        reports.clear()
        monitors.set(MonitorList((MAIL_MONITOR,)))
        await trio.sleep(1)
        assert {(r.agent, r.votes, r.age_s, r.produced_mono) for r in reports} == {
            ("a", bytes([DOWN]), 9.0, 1.0),
            ("b", bytes([UP]), 8.0, 2.0),
        }
        monitors.set(MONITORS)
        await trio.sleep(1)
        assert len(reports) == 4
        await trio.sleep(100)
    assert (reports[-1].votes, reports[-1].age_s) == (bytes([UNKNOWN, DOWN]), 0.0)


async def test_list_change_during_delivery_is_not_missed(autojump_clock: MockClock) -> None:
    monitors = Watchable(MONITORS)
    reports: list[Report] = []

    async def deliver(report: Report) -> None:
        reports.append(report)
        await trio.sleep(0.5)  # slower than any real one

    recorded_reports = [RecordedReport(0.0, agent, {WEB_MONITOR.url: UP}) for agent in ("a", "b")]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ReplaySource(recorded_reports, clock=FakeClock()).run, deliver, monitors)
        await trio.sleep(5)
        monitors.set(MonitorList((MAIL_MONITOR,)))
        await trio.sleep(0.1)
        monitors.set(MonitorList((WEB_MONITOR,)))
        await trio.sleep(5)
        nursery.cancel_scope.cancel()
    latest_by_agent = {report.agent: report for report in reports}
    assert {report.votes for report in latest_by_agent.values()} == {bytes([UP])}
    assert {report.monitors for report in latest_by_agent.values()} == {MonitorList((WEB_MONITOR,))}


async def test_recording_is_replayed_from_file(tmp_path: Path, autojump_clock: MockClock) -> None:
    path = tmp_path / "rec.jsonl"
    path.write_text('{"at": 1, "agent": "a", "votes": {"http://192.0.2.1:80": "up"}}\n')
    reports: list[Report] = []

    async def deliver(report: Report) -> None:
        reports.append(report)

    with trio.move_on_after(5):
        await ReplaySource.from_file(path, clock=FakeClock()).run(deliver, Watchable(MONITORS))
    assert [report.votes for report in reports] == [bytes([UP, UNKNOWN])]


def test_missing_malformed_or_oversized_file_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "rec.jsonl"
    with pytest.raises(ConfigError, match=r"rec.jsonl cannot be read: No such file"):
        ReplaySource.from_file(path)
    path.write_bytes(b'{"at": \xff}')
    with pytest.raises(ConfigError, match=r"rec.jsonl is not UTF-8 text \(byte 7\)"):
        ReplaySource.from_file(path)
    path.write_text("[]")
    with pytest.raises(ConfigError, match=r"rec.jsonl, line 1: expected an object"):
        ReplaySource.from_file(path)
    monkeypatch.setattr(replay, "BYTES_MAX", 1)
    with pytest.raises(ConfigError, match=r"rec.jsonl is larger than 1 bytes"):
        ReplaySource.from_file(path)
