"""The directory of the journal."""

import os
import random
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from dnslb.journal.files import JournalFileWriter, list_journal_files


def test_missing_state_directory_is_created_only_at_first(tmp_path: Path) -> None:
    """With a Kubernetes Lease, nothing else creates it. Later, its absence is a fault."""
    directory = tmp_path / "state" / "journal"
    writer = JournalFileWriter(directory, 1_000_000, 3600.0)
    writer.rotate(0.0)
    assert len(list_journal_files(directory)) == 1
    assert directory.parent.stat().st_mode & 0o777 == 0o700
    shutil.rmtree(directory.parent)
    with pytest.raises(FileNotFoundError):
        writer.rotate(0.0)


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """A disk of 100 kB, of which other programs use ``foreign_bytes``."""
    disk = SimpleNamespace(foreign_bytes=0)

    def statvfs(path: Path) -> SimpleNamespace:
        used_bytes = disk.foreign_bytes + sum(file.stat().st_size for file in tmp_path.iterdir())
        return SimpleNamespace(f_frsize=1, f_blocks=100_000, f_bavail=max(0, 100_000 - used_bytes))

    monkeypatch.setattr(os, "statvfs", statvfs)
    return disk


def write_files(directory: Path, count: int, size_bytes: int) -> JournalFileWriter:
    writer = JournalFileWriter(directory, bytes_max=1 << 30, age_s_max=1e9)
    for seed in range(count):
        writer.rotate(0.0)
        writer.enqueue(random.Random(seed).randbytes(size_bytes))
        writer.flush()
    return writer


def test_journal_leaves_disk_space_for_state_file(
    tmp_path: Path, disk: SimpleNamespace, caplog: pytest.LogCaptureFixture
) -> None:
    """Without the state file, no DNS change could be written."""
    writer = write_files(tmp_path, 12, 5_000)
    paths = list_journal_files(tmp_path)
    assert sum(path.stat().st_size for path in paths) <= 31_000  # A quarter, and the open file.
    disk.foreign_bytes = 78_000
    writer.enqueue(b"more\n")
    writer.flush()
    assert list_journal_files(tmp_path) == paths[-2:]  # A tenth is free again.
    assert [f"deleted {path}, because the disk is almost full" for path in paths[:-2]] == (
        caplog.messages
    )


def test_history_is_kept_if_deleting_it_would_not_free_enough(
    tmp_path: Path, disk: SimpleNamespace
) -> None:
    writer = write_files(tmp_path, 4, 1_000)
    paths = list_journal_files(tmp_path)
    disk.foreign_bytes = 95_000
    writer.enqueue(b"more\n")
    with pytest.raises(OSError, match="the disk is almost full"):
        writer.flush()
    assert list_journal_files(tmp_path) == paths


def test_retries_on_a_full_disk_leave_no_empty_files(tmp_path: Path, disk: SimpleNamespace) -> None:
    """Queries would report each of them as damaged."""
    writer = write_files(tmp_path, 1, 1_000)
    disk.foreign_bytes = 95_000
    for _ in range(3):
        writer.rotate(0.0)
        writer.enqueue(b"header\n")
        with pytest.raises(OSError, match="the disk is almost full"):
            writer.flush()
    disk.foreign_bytes = 0
    write_files(tmp_path, 1, 10)
    paths = list_journal_files(tmp_path)
    assert [path.name for path in paths] == ["00000001.jsonl.gz", "00000002.jsonl"]
    assert paths[-1].stat().st_size == 10
