"""Disk errors while recording the journal do not disturb the daemon."""

import os

import pytest
import trio

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.errors import HistoryUnavailable
from dnslb.journal import recorder
from dnslb.journal.codec.line_format import HeaderLine, LogEntryLine, to_bytes
from dnslb.journal.files import JournalFileWriter, list_journal_files
from dnslb.journal.queries import JournalArchive
from dnslb.journal.reader import readable_files
from dnslb.journal.recorder import JournalRecorder
from dnslb.model.current_time import Now
from dnslb.model.views.status import LogEntry
from dnslb.net.clock import Clock
from tests.decide.controller_sim import make_balancer, settings
from tests.journal.file_waits import wait_for
from tests.providers.alert_recorder import AlertRecorder


def make_recorder(directory, alerts) -> JournalRecorder:
    return JournalRecorder(
        directory, 1 << 20, 1e9, instance_id="t1", version="1", clock=Clock(), alerts=alerts
    )


def logged_messages(archive: JournalArchive) -> list[str]:
    return [entry.message for entry in archive.events(0)]


async def test_queued_records_are_flushed_on_shutdown(tmp_path) -> None:
    journal = make_recorder(tmp_path / "journal", AlertRecorder())
    with trio.CancelScope() as scope:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(journal.run)
            journal.record_log_entry(LogEntry(1.0, "notice", "0", {}))
            await wait_for(lambda: logged_messages(journal.archive))
            for i in range(1, 500):
                journal.record_log_entry(LogEntry(1.0, "notice", str(i), {}))
            scope.cancel()
    assert logged_messages(journal.archive) == [str(i) for i in range(500)]


async def test_first_file_is_rotated_only_at_a_multiple_of_its_settings(
    tmp_path, nursery, monkeypatch
) -> None:
    monkeypatch.setattr(recorder, "ROTATION_BYTES_MIN", 1000)
    journal = make_recorder(tmp_path, AlertRecorder())
    lbs = [make_balancer(f"www{i}.example.org", "192.0.2.1") for i in range(10)]
    journal.record_step(SettingsChanged(settings(*lbs)), Clock().now(), [])
    nursery.start_soon(journal.run)
    for message in ("with the settings", "after them"):
        journal.record_log_entry(LogEntry(1.0, "notice", message, {}))
        await wait_for(lambda message=message: message in logged_messages(journal.archive))
    (first_file,) = list_journal_files(tmp_path)

    text = "x" * first_file.stat().st_size
    for count in range(3, 3 + recorder.ROTATION_SIZE_FACTOR):
        journal.record_log_entry(LogEntry(1.0, "notice", text, {}))
        await wait_for(lambda count=count: len(logged_messages(journal.archive)) == count)
    await wait_for(lambda: len(list_journal_files(tmp_path)) == 2)


async def test_unwritable_directory_raises_alert_and_is_retried(
    tmp_path, nursery, monkeypatch
) -> None:
    monkeypatch.setattr(recorder, "RETRY_S", 0.01)
    alerts, directory = AlertRecorder(), tmp_path / "journal"
    directory.write_text("a file is in the way")
    journal = make_recorder(directory, alerts)
    clock = Clock()
    journal.record_step(
        SettingsChanged(settings(make_balancer("www.example.org", "192.0.2.1"))), clock.now(), []
    )
    nursery.start_soon(journal.run)
    await wait_for(lambda: alerts.alerts_by_key)
    ((severity, message),) = alerts.alerts_by_key.values()
    assert severity == "warning"
    with pytest.raises(HistoryUnavailable, match="writes have been failing since"):
        journal.archive.status_at(clock.now().wall + 1)
    assert "File exists" in message or "Not a directory" in message
    assert "Errno" not in message
    directory.unlink()
    await wait_for(lambda: not alerts.alerts_by_key)
    journal.record_log_entry(LogEntry(1.0, "notice", "back", {}))
    await wait_for(lambda: logged_messages(journal.archive) == ["back"])
    # The events from the meantime still count.
    status, _ = journal.archive.status_at(clock.now().wall)
    assert len(status.monitors) == 1


@pytest.mark.slow
@pytest.mark.parametrize("is_running", [True, False], ids=["running", "stopped"])
async def test_deleted_newest_file_stays_a_gap_when_recording_resumes(
    tmp_path, nursery, monkeypatch, is_running
) -> None:
    monkeypatch.setattr(recorder, "RETRY_S", 0.01)

    async def record_until_written(journal: JournalRecorder, message: str) -> None:
        def is_written() -> bool:
            journal.record_log_entry(LogEntry(1.0, "notice", message, {}))
            return message in logged_messages(JournalArchive(tmp_path))

        await wait_for(is_written)

    async def run_briefly(message: str) -> None:
        async with trio.open_nursery() as run_nursery:
            journal = make_recorder(tmp_path, AlertRecorder())
            run_nursery.start_soon(journal.run)
            await record_until_written(journal, message)
            run_nursery.cancel_scope.cancel()

    await run_briefly("kept")
    journal = make_recorder(tmp_path, AlertRecorder())
    if is_running:
        nursery.start_soon(journal.run)
        await record_until_written(journal, "deleted")
    else:
        await run_briefly("deleted")
    (tmp_path / "00000002.jsonl").unlink()
    if not is_running:
        nursery.start_soon(journal.run)
    await record_until_written(journal, "resumed")
    archive = JournalArchive(tmp_path)
    assert {"kept", "resumed"} <= {*logged_messages(archive)}
    assert archive.damage == {str(tmp_path / "00000002.jsonl.gz"): "the file is missing"}


async def test_hung_disk_drops_records_to_bound_memory(tmp_path, nursery, monkeypatch) -> None:
    monkeypatch.setattr(recorder, "QUEUE_LENGTH_MAX", 100)
    journal = make_recorder(tmp_path / "journal", AlertRecorder())
    for i in range(250):  # nothing is written yet
        journal.record_log_entry(LogEntry(1.0, "notice", str(i), {}))
    nursery.start_soon(journal.run)
    await wait_for(lambda: "249" in logged_messages(journal.archive))
    assert logged_messages(journal.archive) == [str(i) for i in range(200, 250)]


async def test_write_gives_way_to_urgent_work_for_a_limited_time(
    tmp_path, nursery, monkeypatch
) -> None:
    monkeypatch.setattr(recorder, "WRITE_INTERVAL_S", 0.001)
    monkeypatch.setattr(recorder, "POSTPONED_S_MAX", 1e9)
    written_counts = []

    def should_give_way() -> bool:
        written_counts.append(len(logged_messages(journal.archive)))
        return len(written_counts) != 3

    journal = JournalRecorder(
        tmp_path,
        1 << 20,
        1e9,
        instance_id="t1",
        version="1",
        clock=Clock(),
        alerts=AlertRecorder(),
        should_give_way=should_give_way,
    )
    journal.record_log_entry(LogEntry(1.0, "notice", "postponed", {}))
    nursery.start_soon(journal.run)
    await wait_for(lambda: logged_messages(journal.archive))
    assert written_counts == [0, 0, 0]
    monkeypatch.setattr(recorder, "POSTPONED_S_MAX", 0.01)
    journal.record_log_entry(LogEntry(1.0, "notice", "overdue", {}))
    await wait_for(lambda: "overdue" in logged_messages(journal.archive))


class AdjustedClock(Clock):
    wall_offset_s = 0.0

    def now(self) -> Now:
        now = super().now()
        return now._replace(wall=now.wall + self.wall_offset_s)


@pytest.mark.parametrize("jump_s", [3600.0, -3600.0])
async def test_wall_clock_jump_starts_new_file(tmp_path, nursery, jump_s) -> None:
    """Queries use the new time, and the jump must not count as uptime or downtime."""
    clock = AdjustedClock()
    journal = JournalRecorder(
        tmp_path, 1 << 20, 1e9, instance_id="t1", version="1", clock=clock, alerts=AlertRecorder()
    )
    nursery.start_soon(journal.run)
    journal.record_log_entry(LogEntry(1.0, "notice", "before", {}))
    await wait_for(lambda: logged_messages(journal.archive))
    clock.wall_offset_s = jump_s
    await wait_for(lambda: len(readable_files(tmp_path)) == 2)
    (first_header, second_header) = (file.header for file in readable_files(tmp_path))
    assert first_header.jumped_s == 0
    assert second_header.jumped_s == pytest.approx(jump_s, abs=1)
    journal.archive.status_at(clock.now().wall)


@pytest.mark.slow
async def test_clock_years_ahead_after_boot_does_not_prune_files(tmp_path, nursery) -> None:
    old_writer = JournalFileWriter(tmp_path, 1 << 20, 1e9)
    for _ in range(2):
        old_writer.rotate(0.0)
        old_writer.enqueue(b"line\n")
        old_writer.flush()
    clock = AdjustedClock()
    clock.wall_offset_s = 1e9
    journal = JournalRecorder(
        tmp_path, 1 << 20, 1.0, instance_id="t1", version="1", clock=clock, alerts=AlertRecorder()
    )
    nursery.start_soon(journal.run)
    journal.record_log_entry(LogEntry(1.0, "notice", "ahead", {}))
    await wait_for(lambda: logged_messages(journal.archive))
    for jump_s, file_count in ((-1e9, 4), (1e9, 5)):
        clock.wall_offset_s += jump_s
        # The last line may be written just after the clock was set.
        os.utime(list_journal_files(tmp_path)[-1], (clock.now().wall, clock.now().wall))
        await wait_for(lambda count=file_count: len(readable_files(tmp_path)) == count - 2)
        assert len(list_journal_files(tmp_path)) == file_count


@pytest.mark.parametrize(("bytes_max", "expected_messages"), [(1 << 20, "123"), (0, "1")])
def test_query_survives_compression_and_expiry_of_listed_files(
    tmp_path, bytes_max, expected_messages
):
    writer = JournalFileWriter(tmp_path, 1 << 20, 1e9)
    for i in (1, 2, 3):
        writer.rotate(0.0)
        header = HeaderLine(format=1, run="run", instance="one", version="1", wall=i)
        entry = LogEntryLine(wall=i, kind="notice", message=str(i))
        writer.enqueue(to_bytes(header) + b"\n" + to_bytes(entry) + b"\n")
        writer.flush()
    entries = JournalArchive(tmp_path).events(0)
    first_entry = next(entries)
    JournalFileWriter(tmp_path, bytes_max, 1e9).rotate(0.0)
    assert "".join(entry.message for entry in (first_entry, *entries)) == expected_messages
