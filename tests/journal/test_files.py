"""The directory of the journal."""

import shutil
from pathlib import Path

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
