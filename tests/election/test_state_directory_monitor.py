"""A state file that is deleted under a running instance is rewritten (`safety.md` 3.12)."""

from __future__ import annotations

import os
import shutil
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from dnslb.election.singleton import StateFileStore
from dnslb.election.state_directory import StateDirectory
from dnslb.election.state_directory_monitor import StateDirectoryMonitor
from dnslb.errors import CommandRefused, LocalError, StoreError
from dnslb.model.operator_commands import Pause, SetPause
from dnslb.net.clock import FakeClock
from tests.election.raft.daemons import RaftDaemon


class Running:
    """A store with a pause in it, its watch, and a backup of the directory without that pause."""

    def __init__(self, root: Path) -> None:
        self.path, self.backup = root / "volume" / "state", root / "backup"
        self.directory = StateDirectory(self.path)
        self.store = StateFileStore(self.path / "state.json", FakeClock(), self.directory)
        self.daemon = RaftDaemon("one", self.path)
        self.watch = StateDirectoryMonitor(
            self.directory, self.store, self.daemon, self.daemon.note, "wait"
        )

    async def pause(self, scope: str) -> None:
        await self.store.propose((SetPause(Pause(scope, "why", "kim", 1.0)),))

    async def stored_pauses(self, name: str = "state.json") -> set[str]:
        state = await StateFileStore(self.path / name, FakeClock()).propose(())
        return set(state.operator.pauses)


@pytest.fixture
async def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Running]:
    """``volume`` counts as a mount point while it exists: mounting needs privileges."""
    volume = tmp_path / "volume"
    monkeypatch.setattr(os.path, "ismount", lambda path: path == volume and volume.exists())
    made = Running(tmp_path)
    await made.pause("old")
    shutil.copytree(made.path, made.backup)
    await made.pause("new")
    with made.directory:
        yield made


def replace_directory(path: Path, backup: Path) -> None:
    shutil.rmtree(path)
    shutil.copytree(backup, path)


LOSSES: dict[str, Callable[[Path, Path], object]] = {
    "removed": lambda path, backup: shutil.rmtree(path),
    "moved": lambda path, backup: path.rename(path.with_name("moved")),
    "file removed": lambda path, backup: (path / "state.json").unlink(),
    "lock removed": lambda path, backup: (path / "lock").unlink(),
    "replaced": replace_directory,
    "overwritten": lambda path, backup: shutil.copy2(backup / "state.json", path),
}


@pytest.mark.parametrize("loss", LOSSES)
async def test_state_and_lock_are_restored(running: Running, loss: str) -> None:
    os.utime(running.backup / "state.json", (1, 1))
    LOSSES[loss](running.path, running.backup)
    await running.watch.require_durable()
    await running.watch.check()
    assert [kind for kind, _ in running.daemon.events] == ["state-store"]
    assert not running.daemon.rows
    assert await running.stored_pauses() == {"old", "new"}
    with pytest.raises(LocalError, match="in use"):
        StateDirectory(running.path)
    if loss in ("replaced", "overwritten"):
        assert await running.stored_pauses("state.json.replaced") == {"old"}


async def test_touched_or_linked_file_is_not_reported(running: Running) -> None:
    os.utime(running.path / "state.json", (1, 1))
    os.link(running.path / "state.json", running.backup / "linked")
    await running.watch.check()
    assert (running.daemon.events, running.daemon.rows) == ([], {})


async def test_commands_are_refused_until_the_directory_can_be_created(running: Running) -> None:
    shutil.rmtree(running.path)
    running.path.write_text("a file is in the way")
    with pytest.raises(CommandRefused, match="a restart would lose it"):
        await running.watch.require_durable()
    assert running.daemon.severities == {("state-directory", str(running.path)): "critical"}
    running.path.unlink()
    await running.watch.require_durable()
    assert (running.daemon.rows, await running.stored_pauses()) == ({}, {"old", "new"})


async def test_nothing_is_written_in_the_place_of_an_unmounted_volume(running: Running) -> None:
    volume = running.path.parent
    away = volume.rename(volume.with_name("away"))
    with pytest.raises(CommandRefused, match="is no longer mounted"):
        await running.watch.require_durable()
    assert not volume.exists()
    away.rename(volume)
    await running.watch.require_durable()
    assert not running.daemon.rows


async def test_state_of_another_instance_is_never_overwritten(running: Running) -> None:
    replace_directory(running.path, running.backup)
    with StateDirectory(running.path):
        with pytest.raises(StoreError):
            await running.pause("newest")
        await running.watch.check()
    with pytest.raises(CommandRefused, match="stored its own state"):
        await running.watch.require_durable()
    assert running.watch.is_taken
    assert await running.stored_pauses() == {"old"}
    StateDirectory(running.path).close()
