"""A single instance whose state directory is lost while it runs (`safety.md` 3.12)."""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from dnslb.election.state_directory import StateDirectory
from tests.system.harness import Stage


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[Stage]:
    made = Stage(tmp_path, endpoints=3)
    made.start()
    made.wait_answer("1", "2", "3")
    assert made.ctl("drain", "192.0.2.1", "--reason", "new disk").returncode == 0
    yield made
    made.close()


@contextmanager
def frozen(stage: Stage) -> Iterator[None]:
    """Keep the daemon from repairing the directory while the test is still changing it."""
    assert stage.process is not None
    stage.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        stage.process.send_signal(signal.SIGCONT)


def test_removed_state_is_rewritten_without_any_other_change(stage: Stage, tmp_path: Path) -> None:
    with frozen(stage):
        shutil.rmtree(tmp_path / "state")
    stage.wait(lambda: "restored its lock and the current state" in stage.log)
    stage.stop(signal.SIGKILL)
    stage.start()
    assert "new disk" in stage.ctl("overrides").stdout


def test_instance_stops_writing_while_another_process_has_its_directory(
    stage: Stage, tmp_path: Path
) -> None:
    with frozen(stage):
        shutil.rmtree(tmp_path / "state")
        other = StateDirectory(tmp_path / "state")
    with other:
        assert stage.wait_row("state-directory")["severity"] == "critical"
        refused = stage.ctl("undrain", "192.0.2.1")
        assert refused.returncode == 4
        assert "nothing was changed" in refused.stderr
        stage.endpoints[1].down()
        stage.wait(lambda: stage.json("status")["endpoints"]["living"] == 1)
        assert "DNS updates stopped" in stage.log
        assert stage.answer() == {"2", "3"}
        assert not (tmp_path / "state" / "state.json").exists()
    stage.wait_answer("3")
