"""The comparison of traces tells a refactoring from a change of behaviour."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.generated import traces
from tests.repository import ROOT


def test_first_difference_of_each_part_is_reported() -> None:
    old = {"log": ["a", "b", "c"], "DNS writes": ["w"], "notifications": ["n"]}
    new = {"log": ["a", "x", "y"], "DNS writes": ["w"], "notifications": []}
    assert list(traces.describe_differences(old, new)) == [
        "log, line 2:\n  - b\n  + x",
        "notifications, line 1:\n  - n\n  + (no more lines)",
    ]


def test_scenario_that_one_commit_lacks_is_a_difference(tmp_path: Path) -> None:
    assert not traces.compare({"seed 1": tmp_path / "unread"}, {})


def commit_line(path: str, line: str) -> None:
    with Path(path).open("a") as file:
        print(line, file=file)
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    subprocess.run(["git", "add", "."], check=True)
    subprocess.run(["git", *identity, "commit", "--quiet", "--message", "change"], check=True)


@pytest.mark.long
def test_only_a_change_of_behaviour_changes_the_trace(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    repository = tmp_path / "repository"
    for name in (*traces.SOURCE_DIRECTORIES, "docs"):
        shutil.copytree(ROOT / name, repository / name, ignore=shutil.ignore_patterns("*.pyc"))
    monkeypatch.chdir(repository)
    subprocess.run(["git", "init", "--quiet"], check=True)
    for line in ("", "# A comment.", "PROPAGATION_S_MAX *= 2"):
        commit_line("dnslb/model/state/decision_rows.py", line)
    cache = tmp_path / "cache"

    assert traces.main(["HEAD~2", "HEAD~1", "7", f"--cache={cache}"]) == 0
    recorded_at = {path: path.stat().st_mtime_ns for path in cache.glob("*/*")}
    assert len(recorded_at) == 2

    assert traces.main(["HEAD~1", "HEAD", "7", f"--cache={cache}"]) == 1
    assert "seed 7: stored state, line" in capfd.readouterr().out
    assert recorded_at == {path: path.stat().st_mtime_ns for path in recorded_at}

    assert traces.main(["HEAD", "HEAD", "no such bug", f"--cache={cache}"]) == 2
    assert "no seed or past bug matches 'no such bug'" in capfd.readouterr().err
