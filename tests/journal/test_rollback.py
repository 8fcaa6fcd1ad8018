"""After a rollback, the previous release reads and prunes this release's journal."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from dnslb.journal.files import JournalFileWriter, list_journal_files, summary_path
from dnslb.journal.reader import readable_files
from tests.repository import ROOT
from tests.system.upgrades.releases import PREVIOUS_RELEASE, extract_release

pytestmark = pytest.mark.slow

RECORD_CHURN = """
import pathlib, sys
from dnslb.journal import recorder
from tests.churn.simulated import run_simulated_churn
recorder.ROTATION_BYTES_MIN = 0
run_simulated_churn(pathlib.Path(sys.argv[1]), 1, 4, 30, interval_s=5)
"""


def read_history(source: Path, journal: Path, *arguments: object) -> dict[str, object]:
    command = [sys.executable, Path(__file__).with_name("read_history.py"), journal]
    environment = os.environ | {"PYTHONPATH": str(source)}
    return json.loads(subprocess.check_output([*command, *map(str, arguments)], env=environment))


@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", [pytest.param("0.6.0", marks=pytest.mark.long), PREVIOUS_RELEASE])
def test_earlier_release_finds_the_same_history_beside_the_summaries(tmp_path, name) -> None:
    release = extract_release(name, tmp_path)
    subprocess.run([sys.executable, "-c", RECORD_CHURN, tmp_path], cwd=ROOT, check=True)
    (journal,) = tmp_path.glob("state/*/journal")
    at_wall = readable_files(journal)[-1].header.wall + 0.5
    history = read_history(ROOT, journal, at_wall)
    assert all(history.values())
    oldest, *others = list_journal_files(journal)
    assert summary_path(oldest).exists()

    # This limit leaves no room for the oldest file.
    bytes_max = sum(path.stat().st_size for path in others[:-1])
    assert read_history(release.directory, journal, at_wall, bytes_max) == history
    assert not oldest.exists()

    # After the next upgrade, the summaries of deleted files are removed too.
    JournalFileWriter(journal, 1 << 30, 1e9).rotate(0.0)
    assert not summary_path(oldest).exists()
