"""Replaying the journals in stored/ gives the expected DNS changes.

`docs/internals/testing.md` explains how to add one.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from dnslb.cli.history import replay

JOURNALS = sorted(path.parent for path in Path(__file__).parent.glob("stored/*/expected.json"))


@pytest.mark.parametrize("directory", JOURNALS, ids=lambda path: path.name)
def test_the_same_reports_lead_to_the_expected_changes(directory, capsys) -> None:
    replay.run(["--journal", str(directory), "--json"])
    rows = json.loads(capsys.readouterr().out)
    expected = json.loads((directory / "expected.json").read_text())
    for row in (*rows, *expected):
        del row["reason"]  # the wording may improve
    assert rows == expected != []
