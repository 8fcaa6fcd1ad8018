"""A single instance whose state directory is lost while it runs (`safety.md` 3.12)."""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from dnslb.election.state_directory import StateDirectory
from tests.system.harness import DaemonHarness


@pytest.fixture
def instance(tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=3)
    harness.start()
    harness.wait_octets("1", "2", "3")
    assert harness.ctl("drain", "192.0.2.1", "--reason", "new disk").returncode == 0
    yield harness
    harness.close()


@contextmanager
def suspend_daemon(instance: DaemonHarness) -> Iterator[None]:
    """Keep the daemon from repairing the directory while the test is still changing it."""
    assert instance.process is not None
    instance.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        instance.process.send_signal(signal.SIGCONT)


def test_removed_state_is_rewritten_without_any_other_change(
    instance: DaemonHarness, tmp_path: Path
) -> None:
    with suspend_daemon(instance):
        shutil.rmtree(tmp_path / "state")
    instance.wait(lambda: "restored its lock and the current state" in instance.log)
    instance.stop(signal.SIGKILL)
    instance.start()
    assert "new disk" in instance.ctl("overrides").stdout


def test_instance_stops_writing_while_another_process_has_its_directory(
    instance: DaemonHarness, tmp_path: Path
) -> None:
    with suspend_daemon(instance):
        shutil.rmtree(tmp_path / "state")
        other_owner = StateDirectory(tmp_path / "state")
    with other_owner:
        assert instance.wait_alert("state-directory")["severity"] == "critical"
        refused_result = instance.ctl("undrain", "192.0.2.1")
        assert refused_result.returncode == 4
        assert "nothing was changed" in refused_result.stderr
        instance.endpoints[1].down()
        instance.wait(lambda: instance.json("status")["endpoints"]["living"] == 1)
        assert "DNS updates stopped" in instance.log
        assert instance.zone_octets() == {"2", "3"}
        assert not (tmp_path / "state" / "state.json").exists()
    instance.wait_octets("3")
