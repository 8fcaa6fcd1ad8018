"""A member whose directory is lost while it runs stays the same member (`leadership.md` 3.12)."""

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
from tests.election.raft.commands import propose_pause
from tests.election.raft.daemons import RaftDaemon, raft_cluster

DRAIN = Command("drain", ("192.0.2.1",), "kim", "why")


@pytest.fixture(autouse=True)
def _no_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulated time would run on while a thread works, so its work is done at once."""

    async def run_inline(function: Callable[[], object], **options: object) -> object:
        await trio.lowlevel.checkpoint()
        return function()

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


@pytest.mark.slow
@pytest.mark.parametrize("loss_case", DATA_LOSS_CASES)
async def test_restart_finds_all_that_was_acknowledged(
    autojump_clock: MockClock, tmp_path: Path, loss_case: str
) -> None:
    async with raft_cluster(tmp_path / "raft") as (cluster, daemon_a):
        await propose_pause(daemon_a, "in the snapshot")
        await daemon_a.run_raft_command("snapshot")
        shutil.copytree(daemon_a.directory, tmp_path / "backup")
        await propose_pause(daemon_a, "in the log")
        DATA_LOSS_CASES[loss_case](daemon_a.directory, tmp_path / "backup")
        if loss_case != "overwritten":
            await propose_pause(daemon_a, "in the log")
        await trio.sleep(3)
        assert [kind for kind, _ in daemon_a.events].count("state-store") == 1
        await propose_pause(daemon_a, "afterwards")
        await cluster.kill(daemon_a)
        await cluster.open("a")
        await trio.sleep(3)
        assert paused_scopes(daemon_a) == {"in the snapshot", "in the log", "afterwards"}
        is_replaced_db_kept = (daemon_a.directory / "raft.sqlite.replaced").exists()
        assert is_replaced_db_kept == (loss_case not in ("removed", "moved"))


@pytest.mark.slow
async def test_cluster_restarts_after_all_directories_were_removed(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path / "raft", "b", "c") as (cluster, daemon_a):
        await propose_pause(daemon_a, "kept")
        shutil.rmtree(tmp_path / "raft")
        await trio.sleep(2)
        for daemon in cluster.daemons_by_name.values():
            await cluster.kill(daemon)
        for name in "abc":
            await cluster.open(name)
        await trio.sleep(5)
        await propose_pause(await cluster.wait_for_lease_holder(), "new")
        await trio.sleep(1)
        assert [paused_scopes(daemon) for daemon in cluster.daemons_by_name.values()] == [
            {"kept", "new"}
        ] * 3


async def test_leader_refuses_commands_until_it_can_recreate_its_state_directory(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path) as (_, daemon_a):
        shutil.rmtree(daemon_a.directory)
        daemon_a.directory.write_text("a file is in the way")
        with pytest.raises(CommandRefused, match="a restart would lose it"):
            await daemon_a.member.router.perform(DRAIN, 5)
        assert daemon_a.severities_by_key["state-directory", str(daemon_a.directory)] == "critical"
        assert daemon_a.lease is not None
        daemon_a.directory.unlink()
        assert (await daemon_a.member.router.perform(DRAIN, 5)).ok
        assert daemon_a.performed_commands == [DRAIN]
        assert ("state-directory", str(daemon_a.directory)) not in daemon_a.alerts_by_key


@pytest.mark.slow
async def test_leader_hands_over_if_another_process_has_its_directory(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        shutil.rmtree(daemon_a.directory)
        with StateDirectory(daemon_a.directory):
            await cluster.wait_for_lease_holder(excluded_name="a")
            assert daemon_a.lease is None
            assert not (daemon_a.directory / "raft.sqlite").exists()


async def test_single_member_has_no_lease_while_another_process_locks_its_directory(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path) as (cluster, daemon_a):
        shutil.rmtree(daemon_a.directory)
        with StateDirectory(daemon_a.directory):
            await trio.sleep(2)
            daemon_a.leases.clear()
            await trio.sleep(3)
            assert not any(daemon_a.leases)
        assert await cluster.wait_for_lease_holder() is daemon_a
