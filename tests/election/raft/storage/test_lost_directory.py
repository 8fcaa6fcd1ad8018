"""A member whose directory is lost while it runs stays the same member (`safety.md` 3.12)."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.state_directory import StateDirectory
from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Command
from tests.election.raft.commands import pause
from tests.election.raft.daemons import RaftDaemon, raft_cluster

DRAIN = Command("drain", ("192.0.2.1",), "kim", "why")


@pytest.fixture(autouse=True)
def _no_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulated time would run on while a thread works, so its work is done at once."""

    async def run_inline(work: Callable[[], object], **options: object) -> object:
        await trio.lowlevel.checkpoint()
        return work()

    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)
    monkeypatch.setattr("dnslb.election.state_directory.LOCK_RETRY_S", 0.0)


def paused_scopes(daemon: RaftDaemon) -> set[str]:
    return set(daemon.member.machine.state.operator.pauses)


def replace_directory(path: Path, backup: Path) -> None:
    shutil.rmtree(path)
    shutil.copytree(backup, path)


def overwrite_files(path: Path, backup: Path) -> None:
    for file in backup.iterdir():
        os.utime(shutil.copy(file, path), (1, 1))


DATA_LOSS_CASES: dict[str, Callable[[Path, Path], object]] = {
    "removed": lambda path, backup: shutil.rmtree(path),
    "moved": lambda path, backup: path.rename(path.with_name("moved")),
    "log removed": lambda path, backup: (path / "raft.sqlite-wal").unlink(),
    "replaced": replace_directory,
    "overwritten": overwrite_files,
}


@pytest.mark.parametrize("loss", DATA_LOSS_CASES)
async def test_restart_finds_all_that_was_acknowledged(
    autojump_clock: MockClock, tmp_path: Path, loss: str
) -> None:
    async with raft_cluster(tmp_path / "raft") as (cluster, a):
        await pause(a, "in the snapshot")
        await a.raft("snapshot")
        shutil.copytree(a.directory, tmp_path / "backup")
        await pause(a, "in the log")
        DATA_LOSS_CASES[loss](a.directory, tmp_path / "backup")
        if loss != "overwritten":
            await pause(a, "in the log")
        await trio.sleep(3)
        assert [kind for kind, _ in a.events].count("state-store") == 1
        await pause(a, "afterwards")
        await cluster.kill(a)
        await cluster.open("a")
        await trio.sleep(3)
        assert paused_scopes(a) == {"in the snapshot", "in the log", "afterwards"}
        is_kept = (a.directory / "raft.sqlite.replaced").exists()
        assert is_kept == (loss not in ("removed", "moved"))


async def test_cluster_restarts_after_all_directories_were_removed(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path / "raft", "b", "c") as (cluster, a):
        await pause(a, "kept")
        shutil.rmtree(tmp_path / "raft")
        await trio.sleep(2)
        for daemon in cluster.daemons.values():
            await cluster.kill(daemon)
        for name in "abc":
            await cluster.open(name)
        await trio.sleep(5)
        await pause(await cluster.wait_lease(), "new")
        await trio.sleep(1)
        assert [paused_scopes(daemon) for daemon in cluster.daemons.values()] == [
            {"kept", "new"}
        ] * 3


async def test_leader_refuses_commands_until_it_can_recreate_its_state_directory(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path) as (_, a):
        shutil.rmtree(a.directory)
        a.directory.write_text("a file is in the way")
        with pytest.raises(CommandRefused, match="a restart would lose it"):
            await a.member.router.perform(DRAIN, 5)
        assert a.severities["state-directory", str(a.directory)] == "critical"
        assert a.lease is not None
        a.directory.unlink()
        assert (await a.member.router.perform(DRAIN, 5)).ok
        assert a.performed_commands == [DRAIN]
        assert ("state-directory", str(a.directory)) not in a.alerts


async def test_leader_hands_over_if_another_process_has_its_directory(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, a):
        shutil.rmtree(a.directory)
        with StateDirectory(a.directory):
            await cluster.wait_lease(ignore="a")
            assert a.lease is None
            assert not (a.directory / "raft.sqlite").exists()


async def test_single_member_has_no_lease_while_another_process_locks_its_directory(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path) as (cluster, a):
        shutil.rmtree(a.directory)
        with StateDirectory(a.directory):
            await trio.sleep(2)
            a.leases.clear()
            await trio.sleep(3)
            assert not any(a.leases)
        assert await cluster.wait_lease() is a
