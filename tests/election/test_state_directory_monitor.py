"""A state file that is deleted under a running instance is rewritten (`leadership.md` 3.12)."""

import os
import shutil
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from dnslb.election.singleton import StateFileStore
from dnslb.election.state_directory import StateDirectory
from dnslb.election.state_directory_monitor import StateDirectoryMonitor
from dnslb.errors import CommandRefused, LocalError, StoreError
from dnslb.model.operator_commands import Pause
from tests.election.raft.daemons import RaftDaemon
from tests.fake_clock import FakeClock
from tests.state_changes import set_pause


class MonitoredStore:
    """A store with a pause in it, its watch, and a backup of the directory without that pause."""

    def __init__(self, root: Path) -> None:
        self.path, self.backup_path = root / "volume" / "state", root / "backup"
        self.directory = StateDirectory(self.path)
        self.store = StateFileStore(self.path / "state.json", FakeClock(), self.directory)
        self.daemon = RaftDaemon("one", self.path)
        self.watch = StateDirectoryMonitor(
            self.directory, self.store, self.daemon, self.daemon.record_event, "wait"
        )

    async def store_pause(self, scope: str) -> None:
        await self.store.propose((set_pause(Pause(scope, "why", "kim", 1.0)),))

    async def read_paused_scopes(self, name: str = "state.json") -> set[str]:
        state = await StateFileStore(self.path / name, FakeClock()).propose(())
        return set(state.operator.pauses)


@pytest.fixture
async def monitored_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[MonitoredStore]:
    """``volume`` counts as a mount point while it exists: mounting needs privileges."""
    volume = tmp_path / "volume"
    monkeypatch.setattr(os.path, "ismount", lambda path: path == volume and volume.exists())
    harness = MonitoredStore(tmp_path)
    await harness.store_pause("old")
    shutil.copytree(harness.path, harness.backup_path)
    await harness.store_pause("new")
    with harness.directory:
        yield harness


def replace_directory(path: Path, backup: Path) -> None:
    shutil.rmtree(path)
    shutil.copytree(backup, path)


DATA_LOSS_CASES: dict[str, Callable[[Path, Path], object]] = {
    "removed": lambda path, backup: shutil.rmtree(path),
    "moved": lambda path, backup: path.rename(path.with_name("moved")),
    "file removed": lambda path, backup: (path / "state.json").unlink(),
    "lock removed": lambda path, backup: (path / "lock").unlink(),
    "replaced": replace_directory,
    "overwritten": lambda path, backup: shutil.copy2(backup / "state.json", path),
}


@pytest.mark.parametrize("loss_case", DATA_LOSS_CASES)
async def test_state_and_lock_are_restored(monitored_store: MonitoredStore, loss_case: str) -> None:
    os.utime(monitored_store.backup_path / "state.json", (1, 1))
    DATA_LOSS_CASES[loss_case](monitored_store.path, monitored_store.backup_path)
    await monitored_store.watch.require_durable()
    await monitored_store.watch.check_and_repair()
    assert [kind for kind, _ in monitored_store.daemon.events] == ["state-store"]
    assert not monitored_store.daemon.alerts_by_key
    assert await monitored_store.read_paused_scopes() == {"old", "new"}
    with pytest.raises(LocalError, match="in use"):
        StateDirectory(monitored_store.path)
    if loss_case in ("replaced", "overwritten"):
        assert await monitored_store.read_paused_scopes("state.json.replaced") == {"old"}


async def test_touched_or_linked_file_is_not_reported(monitored_store: MonitoredStore) -> None:
    os.utime(monitored_store.path / "state.json", (1, 1))
    os.link(monitored_store.path / "state.json", monitored_store.backup_path / "linked")
    await monitored_store.watch.check_and_repair()
    assert (monitored_store.daemon.events, monitored_store.daemon.alerts_by_key) == ([], {})


async def test_commands_are_refused_until_the_directory_can_be_created(
    monitored_store: MonitoredStore,
) -> None:
    shutil.rmtree(monitored_store.path)
    monitored_store.path.write_text("a file is in the way")
    with pytest.raises(CommandRefused, match="a restart would lose it"):
        await monitored_store.watch.require_durable()
    assert monitored_store.daemon.severities_by_key == {
        ("state-directory", str(monitored_store.path)): "critical"
    }
    monitored_store.path.unlink()
    await monitored_store.watch.require_durable()
    assert (monitored_store.daemon.alerts_by_key, await monitored_store.read_paused_scopes()) == (
        {},
        {"old", "new"},
    )


async def test_nothing_is_written_in_the_place_of_an_unmounted_volume(
    monitored_store: MonitoredStore,
) -> None:
    volume = monitored_store.path.parent
    unmounted_path = volume.rename(volume.with_name("away"))
    with pytest.raises(CommandRefused, match="is no longer mounted"):
        await monitored_store.watch.require_durable()
    assert not volume.exists()
    unmounted_path.rename(volume)
    await monitored_store.watch.require_durable()
    assert not monitored_store.daemon.alerts_by_key


async def test_state_of_another_instance_is_never_overwritten(
    monitored_store: MonitoredStore,
) -> None:
    replace_directory(monitored_store.path, monitored_store.backup_path)
    with StateDirectory(monitored_store.path):
        with pytest.raises(StoreError):
            await monitored_store.store_pause("newest")
        await monitored_store.watch.check_and_repair()
    with pytest.raises(CommandRefused, match="stored its own state"):
        await monitored_store.watch.require_durable()
    assert monitored_store.watch.is_locked_by_other
    assert await monitored_store.read_paused_scopes() == {"old"}
    StateDirectory(monitored_store.path).close()
