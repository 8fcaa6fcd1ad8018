"""Members keep their state when their directories are lost, and save only useful snapshots."""

import shutil
import signal
from pathlib import Path

import pytest

from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow


def test_pause_survives_removed_directories_and_snapshots_are_checked(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, size=2, endpoints=2)
    snapshot_path = tmp_path / "saved"
    save_args = ("raft", "snapshot", "save", str(snapshot_path))
    try:
        cluster.bootstrap()
        assert cluster.ctl("m1", "pause", "--reason", "kept").returncode == 0
        result = cluster.ctl("m2", *save_args)
        assert (result.returncode, result.stderr, "kept" in snapshot_path.read_text()) == (
            0,
            "",
            True,
        )

        for name in ("m1", "m2"):
            (tmp_path / name).rename(tmp_path / f"moved-{name}")
        cluster.wait(
            lambda: all(
                "restored its lock and the current state" in cluster[member].log
                for member in ("m1", "m2")
            )
        )
        for name in ("m1", "m2"):
            cluster.stop(name, signal.SIGKILL)
            shutil.rmtree(tmp_path / f"moved-{name}")
        cluster.start("m1")
        cluster.start("m2")
        cluster.wait_ready("m1", "m2")
        cluster.wait(
            lambda: all("kept" in cluster.ctl(n, "overrides").stdout for n in ("m1", "m2"))
        )

        cluster.stop("m2", signal.SIGKILL)
        assert "may be stale" in cluster.ctl("m1", *save_args).stderr
        old_snapshot = snapshot_path.read_text()
        shutil.rmtree(tmp_path / "m2")
        cluster.start("m2")
        cluster.wait_ready("m2")
        assert "has no records or overrides" in cluster.ctl("m2", *save_args).stderr
        assert snapshot_path.read_text() == old_snapshot
    finally:
        cluster.close()
