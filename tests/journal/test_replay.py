"""Replaying a journal gives the same decisions, byte for byte."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from dnslb.cli.history import replay as command
from dnslb.errors import DnslbError
from dnslb.journal.files import list_journal_files
from dnslb.journal.replay import SkippedFile, replay_journal
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.journal.recorded import (
    attach_recorder,
    recorded_and_replayed_lines,
    restart_sim,
    run_random_votes,
)


def sim() -> ControllerSim:
    lbs = [
        make_balancer(
            f"w{i}.example.org", *(f"192.0.2.{i * 10 + j}" for j in range(4)), f"2001:db8::{i}"
        )
        for i in range(5)
    ]
    return ControllerSim(settings(*lbs))


@pytest.mark.slow
def test_replay_of_ten_minutes_of_chaos_is_byte_identical(tmp_path) -> None:
    """The replay runs in another process, in which sets have another iteration order."""
    run = attach_recorder(sim(), tmp_path).start()
    run.vote_all("up")
    run_random_votes(run, 300, 1)
    run.controller.rotate(run.now.wall)  # a later file repeats what is known, and decides nothing
    run_random_votes(run, 300, 2)
    assert len(run.applied_plans) > 20
    assert any("was lost" in text for kind, text in run.log if kind == "applied")
    environment = {**os.environ, "PYTHONHASHSEED": "1"}
    argv = [sys.executable, "-m", "tests.journal.test_replay", str(tmp_path)]
    result = subprocess.run(argv, env=environment, check=True, capture_output=True, text=True)
    recorded_count, replayed_count = map(int, result.stdout.split())
    assert recorded_count == replayed_count > 300


@pytest.mark.slow
def test_journal_without_startup_is_reported_and_compared_by_changes(tmp_path, capsys) -> None:
    """In production, old files are pruned and processes run for months."""
    recorded_sim = attach_recorder(sim(), tmp_path, "1").start()
    for i in range(4):
        recorded_sim.vote_all({"192.0.2.0": "down"} if i % 2 else "up")
        recorded_sim.wait(60)
        recorded_sim.controller.drops_records = i == 1
        recorded_sim.controller.rotate(recorded_sim.now.wall)
    list_journal_files(tmp_path)[0].unlink()
    assert [type(result) for result in replay_journal(tmp_path)] == [SkippedFile] * 4
    with pytest.raises(DnslbError, match="includes a daemon startup"):
        command.run(["--journal", str(tmp_path), "--exact"])
    assert command.run(["--journal", str(tmp_path)]) == 0
    assert capsys.readouterr().out.count("  both  ") == 2

    restarted_sim = restart_sim(recorded_sim, tmp_path, "2", 5)
    restarted_sim.vote_all("up")
    assert command.run(["--journal", str(tmp_path), "--exact"]) == 0
    captured = capsys.readouterr()
    assert "each matches the journal, byte for byte" in captured.out
    assert captured.err.count("dnslb: skipped ") == 4

    newest_file = list_journal_files(tmp_path)[-1]
    with pytest.raises(DnslbError, match=f"cannot be read.*{newest_file}"):
        command.run(["--journal", str(newest_file)])
    newest_file.write_text(
        newest_file.read_text().replace("5 of 5 addresses", "all five addresses")
    )
    assert command.run(["--journal", str(tmp_path), "--exact"]) == 0
    assert "apart from wording" in capsys.readouterr().out
    newest_file.write_text(newest_file.read_text().replace('"living":5', '"living":4'))
    assert command.run(["--journal", str(tmp_path), "--exact"]) == 2


if __name__ == "__main__":
    recorded_lines, replayed_lines = recorded_and_replayed_lines(Path(sys.argv[1]))
    print(len(recorded_lines), len(replayed_lines) if recorded_lines == replayed_lines else -1)
