"""Replaying the journals in stored/ gives the expected DNS changes.

`docs/internals/testing.md` explains how to add one.
"""

import json
import lzma
from pathlib import Path

import msgspec
import pytest

from dnslb.cli.history import replay
from dnslb.control.why import why_message
from dnslb.journal.codec.line_format import SettingsLine, from_bytes
from dnslb.journal.queries import JournalArchive
from dnslb.model.state.decision_settings import Settings
from tests.system.upgrades.releases import COMMIT_BY_RELEASE, releases_since

STORED_DIR = Path(__file__).with_name("stored")
JOURNAL_DIRS = sorted(path.parent for path in STORED_DIR.glob("*/expected.json"))


@pytest.mark.slow
@pytest.mark.parametrize("directory", JOURNAL_DIRS, ids=lambda path: path.name)
def test_the_same_reports_lead_to_the_expected_changes(directory, capsys) -> None:
    replay.run(["--journal", str(directory), "--json"])
    rows = json.loads(capsys.readouterr().out)
    expected_rows = json.loads((directory / "expected.json").read_text())
    for row in (*rows, *expected_rows):
        del row["reason"]  # the wording may improve
    assert rows == expected_rows != []


@pytest.mark.parametrize("release", releases_since("0.3.0"))
def test_why_at_explains_a_name_with_auto_detected_checks(release: str, tmp_path: Path) -> None:
    """Each daemon had four bare addresses. One was drained, and then another failed."""
    path = STORED_DIR / "auto-checks" / f"{release.replace('+', '-')}.jsonl.xz"
    content = lzma.decompress(path.read_bytes())
    (tmp_path / "00000001.jsonl").write_bytes(content)
    lines = map(json.loads, content.splitlines())
    last_wall = max(line["wall"] for line in lines if line["is"] == "lb")
    status, now = JournalArchive(tmp_path).status_at(last_wall)
    lb = status.loadbalancers["www.example.org"]
    assert {view.endpoint.monitor.protocol for view in lb.endpoints} == {"http"}
    explanation = why_message(status, lb, now)
    assert explanation["published"] == ["127.0.0.11", "127.0.0.14"]
    endpoints = {endpoint["address"]: endpoint for endpoint in explanation["endpoints"]}
    assert {address: endpoint["state"] for address, endpoint in endpoints.items()} == {
        "127.0.0.11": "up",
        "127.0.0.12": "up",
        "127.0.0.13": "down",
        "127.0.0.14": "up",
    }
    override = endpoints["127.0.0.12"]["override"]
    assert (override["kind"], override["reason"]) == ("drain", "kernel")


UNUSED_SETTING = "/capabilities/verifiable"
"""Earlier releases recorded this, but no decision or view depends on it."""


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
    lost_paths = {path for path, _ in stored_values - decoded_values}
    assert [path for path in lost_paths if not path.endswith(UNUSED_SETTING)] == []


def test_every_release_with_a_journal_has_a_stored_one() -> None:
    releases = {name.replace("+", "-") for name in COMMIT_BY_RELEASE} - {"0.1.0"}
    assert releases - {directory.name for directory in JOURNAL_DIRS} == set()
