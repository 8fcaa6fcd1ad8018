"""A single instance whose state directory is lost while it runs (`leadership.md` 3.12)."""

import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from dnslb.election.state_directory import StateDirectory
from tests.system.harness import DaemonHarness

pytestmark = pytest.mark.slow


@pytest.fixture
def daemon_harness(tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=3)
    harness.start()
    harness.wait_octets("1", "2", "3")
    assert harness.ctl("drain", "192.0.2.1", "--reason", "new disk").returncode == 0
    yield harness
    harness.close()


@contextmanager
def suspend_daemon(daemon_harness: DaemonHarness) -> Iterator[None]:
    """Keep the daemon from repairing the directory while the test is still changing it."""
    assert daemon_harness.process is not None
    daemon_harness.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        daemon_harness.process.send_signal(signal.SIGCONT)


def test_removed_state_is_rewritten_without_any_other_change(
    daemon_harness: DaemonHarness, tmp_path: Path
) -> None:
    with suspend_daemon(daemon_harness):
        shutil.rmtree(tmp_path / "state")
    daemon_harness.wait(lambda: "restored its lock and the current state" in daemon_harness.log)
    daemon_harness.stop(signal.SIGKILL)
    daemon_harness.start()
    assert "new disk" in daemon_harness.ctl("overrides").stdout


def test_instance_stops_writing_while_another_process_has_its_directory(
    daemon_harness: DaemonHarness, tmp_path: Path
) -> None:
    with suspend_daemon(daemon_harness):
        shutil.rmtree(tmp_path / "state")
        other_owner = StateDirectory(tmp_path / "state")
    with other_owner:
        assert daemon_harness.wait_alert("state-directory")["severity"] == "critical"
        refused_result = daemon_harness.ctl("undrain", "192.0.2.1")
        assert refused_result.returncode == 4
        assert "nothing was changed" in refused_result.stderr
        daemon_harness.endpoints[1].down()
        daemon_harness.wait(lambda: daemon_harness.json("status")["endpoints"]["living"] == 1)
        assert "DNS updates stopped" in daemon_harness.log
        assert daemon_harness.zone_octets() == {"2", "3"}
        assert not (tmp_path / "state" / "state.json").exists()
    daemon_harness.wait_octets("3")
