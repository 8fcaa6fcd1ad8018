"""The monthly files: the import of a journal, their size, their expiry, and damage."""

import lzma
import shutil
from pathlib import Path

import pytest

from dnslb.journal import recorder
from dnslb.journal.files import JournalFileWriter, list_journal_files
from dnslb.journal.outages import month_file
from dnslb.journal.outages.store import OutageStore
from dnslb.journal.reader import readable_files
from dnslb.model.current_time import Now
from dnslb.model.votes.conditions import Month
from dnslb.net.clock import Clock
from tests.journal.file_waits import wait_for
from tests.journal.outages.reports import (
    WWW,
    C,
    expire_closed_files,
    fail,
    hold,
    outages_in,
    query_report,
    report_of,
    start,
)
from tests.journal.recorded import restart_sim
from tests.providers.alert_recorder import AlertRecorder

pytestmark = pytest.mark.slow

STORED_DIR = Path(__file__).parent.parent / "stored"


def month_paths(journal: Path) -> list[Path]:
    return sorted(OutageStore(journal).directory.glob("*.jsonl"))


def record_outages(journal: Path, *durations_s: float):
    """Record a closed journal file for each outage."""
    sim = start(journal)
    for duration_s in durations_s:
        fail(sim, duration_s, C)
        sim.controller.rotate(sim.now.wall)
    return sim


def durations_in(report) -> list[int]:
    return [seconds for _, _, seconds, _ in outages_in(report)]


@pytest.mark.parametrize("bytes_max", [1, 1 << 30])
async def test_daemon_imports_its_journal_even_if_it_prunes_it_at_once(
    journal, nursery, monkeypatch, bytes_max
) -> None:
    monkeypatch.setattr(recorder, "SUMMARY_PAUSE_S", 0)
    monkeypatch.setattr(recorder, "WRITE_INTERVAL_S", 0.001)
    sim = record_outages(journal, 10, 20)
    fail(sim, 30, C)
    daemon = recorder.JournalRecorder(
        journal, bytes_max, 1e9, instance_id="t", version="1", clock=Clock(), alerts=AlertRecorder()
    )
    nursery.start_soon(daemon.run)
    await wait_for(lambda: sum(p.read_text().count("\n") for p in month_paths(journal)) == 3)
    copy = journal.parent / "copy"
    shutil.copytree(journal.parent / "outages", copy / "outages")
    assert durations_in(await report_of(sim, copy / "journal")) == [10, 20, 30]


@pytest.mark.parametrize("path", sorted(STORED_DIR.glob("auto-checks/*.xz")), ids=lambda p: p.stem)
async def test_journal_of_an_earlier_release_is_imported(journal, path) -> None:
    """Each daemon had four addresses. One was drained, and then another failed."""
    journal.mkdir()
    (journal / "00000001.jsonl").write_bytes(lzma.decompress(path.read_bytes()))
    (file,) = readable_files(journal)
    sim = start(journal, now=Now(1000.0, 1000.0, file.header.wall + 86400))
    expire_closed_files(journal)
    report = await report_of(sim, journal, kind="server")
    assert {(o["name"], o["kind"]) for o in report["outages"] if o["cause"]} >= {
        ("127.0.0.12", "planned"),
        ("127.0.0.13", "down"),
    }


def test_unchanged_name_is_stored_once_a_month(journal) -> None:
    record_outages(journal, 10, 10, 10)
    OutageStore(journal).store_closed_files()
    (path,) = month_paths(journal)
    assert [WWW in line for line in path.read_text().splitlines()] == [True, False, False]


def run_in_months(journal: Path, months: list[Month]):
    sim = start(journal, now=Now(1000.0, 1000.0, months[0].start_wall))
    for month in months:
        sim = restart_sim(sim, journal, str(month), month.start_wall + 1000 - sim.now.wall)
        hold(sim, 1, "up")
        fail(sim, 10, C)
        sim.controller.rotate(sim.now.wall)
        expire_closed_files(journal)
    return sim


async def test_thirteen_full_months_are_kept(journal) -> None:
    sim = run_in_months(journal, [Month(2026, 1).plus(count) for count in range(16)])
    names = [path.stem for path in month_paths(journal)]
    assert (names[0], names[-1], len(names)) == ("2026-03", "2027-04", 14)
    assert durations_in(await report_of(sim, journal)) == [10] * 14


def test_clock_that_is_years_ahead_does_not_delete_the_history(journal) -> None:
    run_in_months(journal, [Month(2026, 1), Month(2026, 2), Month(2058, 1)])
    assert [path.stem for path in month_paths(journal)] == ["2026-01", "2026-02", "2058-01"]


@pytest.mark.parametrize("replacement", [[b'{"source": 1'], [b"\xff"], []])
async def test_damaged_line_is_reported_and_is_not_uptime(journal, replacement) -> None:
    sim = record_outages(journal, 10, 20, 30)
    expire_closed_files(journal)
    (path,) = month_paths(journal)
    first, _, third = path.read_bytes().splitlines()
    path.write_bytes(b"\n".join([first, *replacement, third]))
    fail(sim, 40, C)
    sim.controller.rotate(sim.now.wall)
    expire_closed_files(journal)
    report, warning = await query_report(sim, journal)
    assert f"{path} (line 2: " in warning
    assert durations_in(report) == [10, 40]
    assert report["uptime"][0]["no_data_seconds"] == 190


async def test_deleted_month_is_restored_from_the_journal(journal) -> None:
    sim = record_outages(journal, 10, 20)
    OutageStore(journal).store_closed_files()
    month_paths(journal)[0].unlink()
    expire_closed_files(journal)
    assert durations_in(await report_of(sim, journal)) == [10, 20]


@pytest.mark.parametrize("reason", ["Not a directory", "would exceed its limit"])
def test_store_that_cannot_be_written_does_not_stop_pruning(
    journal, monkeypatch, caplog, reason
) -> None:
    record_outages(journal, 10)
    store = OutageStore(journal)
    if "limit" in reason:
        monkeypatch.setattr(month_file, "BYTES_MAX", 10)
    else:
        store.directory.touch()
    JournalFileWriter(journal, 1, 1e9, store.store_closed_files).rotate(0.0)
    assert len(list_journal_files(journal)) == 1
    assert "cannot save the outage history" in caplog.text
    assert reason in caplog.text
