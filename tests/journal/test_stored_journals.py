"""Replaying the journals in stored/ gives the expected DNS changes.

`docs/internals/testing.md` explains how to add one.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from dnslb.cli.history import replay
from dnslb.journal.codec.line_format import SettingsLine, from_bytes
from dnslb.journal.queries import JournalArchive
from dnslb.model.state.decision_settings import Settings
from tests.system.upgrades.releases import COMMIT_BY_RELEASE

JOURNAL_DIRS = sorted(path.parent for path in Path(__file__).parent.glob("stored/*/expected.json"))


@pytest.mark.slow
@pytest.mark.parametrize("directory", JOURNAL_DIRS, ids=lambda path: path.name)
def test_the_same_reports_lead_to_the_expected_changes(directory, capsys) -> None:
    replay.run(["--journal", str(directory), "--json"])
    rows = json.loads(capsys.readouterr().out)
    expected_rows = json.loads((directory / "expected.json").read_text())
    for row in (*rows, *expected_rows):
        del row["reason"]  # the wording may improve
    assert rows == expected_rows != []


def read_lines(release: str, object_hook: Callable[[dict], dict] = dict) -> list[dict]:
    text = (Path(__file__).with_name("stored") / release / "00000001.jsonl").read_text()
    return [json.loads(line, object_hook=object_hook) for line in text.splitlines()]


def test_past_status_expands_bare_addresses_whose_checks_lack_newer_fields(tmp_path: Path) -> None:
    """The journal of 0.8.0 has bare addresses. Its checks get only the fields of 0.3.0."""
    settings = next(line["settings"] for line in read_lines("0.3.0") if line["is"] == "settings")
    old_fields = settings["loadbalancers"][0]["endpoints"][0]["monitor"].keys()

    def without_newer_fields(value: dict) -> dict:
        return {key: value[key] for key in old_fields} if "host_header" in value else value

    lines = read_lines("0.8.0", without_newer_fields)
    (tmp_path / "00000001.jsonl").write_bytes(msgspec.json.Encoder().encode_lines(lines))
    last_line = next(line for line in reversed(lines) if line["is"] == "lb")
    status, _ = JournalArchive(tmp_path).status_at(last_line["wall"])
    lb = status.loadbalancers[last_line["name"]]
    assert {view.endpoint.monitor.protocol for view in lb.endpoints} == {"http"}


def leaves_with_paths(value: object, path: str = "") -> set[tuple[str, object]]:
    """Return each value of a JSON document with its path."""
    if not isinstance(value, dict | list):
        return {(path, value)}
    if path.endswith("/visits/unseen"):  # A set is stored in any order.
        value = sorted(value)
    items = value.items() if isinstance(value, dict) else enumerate(value)
    return {leaf for key, child in items for leaf in leaves_with_paths(child, f"{path}/{key}")}


@pytest.mark.parametrize("directory", JOURNAL_DIRS, ids=lambda path: path.name)
def test_every_line_is_readable_and_no_stored_setting_is_lost(directory) -> None:
    lines = [
        from_bytes(raw_line)
        for path in directory.glob("*.jsonl")
        for raw_line in path.read_bytes().splitlines()
    ]
    (line,) = (journal_line for journal_line in lines if isinstance(journal_line, SettingsLine))
    stored_values = leaves_with_paths(json.loads(bytes(line.settings)))
    decoded_values = leaves_with_paths(
        json.loads(msgspec.json.encode(msgspec.json.decode(line.settings, type=Settings)))
    )
    assert stored_values
    assert stored_values - decoded_values == set()


def test_every_release_with_a_journal_has_a_stored_one() -> None:
    releases = {name.replace("+", "-") for name in COMMIT_BY_RELEASE} - {"0.1.0"}
    assert releases - {directory.name for directory in JOURNAL_DIRS} == set()
