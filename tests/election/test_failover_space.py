"""The stores reserve the space for a failover, or raise an alert (`leadership.md` 3.12)."""

import errno
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from dnslb.election.failover_space import FailoverSpaceKeeper
from dnslb.election.singleton import StateFileStore
from dnslb.election.state_directory import StateDirectory
from dnslb.election.state_directory_monitor import StateDirectoryMonitor
from dnslb.errors import StoreError
from dnslb.model.operator_commands import Pause
from tests.election.raft.daemons import RaftDaemon
from tests.fake_clock import FakeClock
from tests.state_changes import set_pause

FAILOVER_BYTES = 50_000


class KeptStore:
    """A state file with a `FailoverSpaceKeeper`, on a disk that can fill up."""

    def __init__(self, directory: StateDirectory, monkeypatch: pytest.MonkeyPatch) -> None:
        self.path = directory.path / "state.json"
        self.store = StateFileStore(self.path, FakeClock(), directory)
        self.daemon = RaftDaemon("one", directory.path)
        self.monitor = StateDirectoryMonitor(
            directory, self.store, self.daemon, self.daemon.record_event, "wait"
        )
        self.keeper = FailoverSpaceKeeper(
            self.path, self.store, self.monitor, lambda: FAILOVER_BYTES, self.daemon
        )
        self.is_disk_full = False
        real_pwrite = os.pwrite

        def pwrite(descriptor: int, data: bytes, offset: int) -> int:
            if self.is_disk_full and offset + len(data) > os.fstat(descriptor).st_size:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return real_pwrite(descriptor, data, offset)

        monkeypatch.setattr(os, "pwrite", pwrite)

    async def grow_by(self, size_bytes: int) -> None:
        pauses = (
            set_pause(Pause(f"z{i}.example", "x" * 100, "kim", 1.0))
            for i in range(size_bytes // 250)
        )
        await self.store.propose(tuple(pauses))


@pytest.fixture
async def kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[KeptStore]:
    with StateDirectory(tmp_path / "state") as directory:
        kept_store = KeptStore(directory, monkeypatch)
        await kept_store.store.begin_run()
        yield kept_store


async def test_state_grows_on_a_full_disk_only_with_the_allocated_space(kept: KeptStore) -> None:
    kept.is_disk_full = True
    with pytest.raises(StoreError, match="No space left"):
        await kept.grow_by(FAILOVER_BYTES)
    kept.is_disk_full = False
    await kept.keeper.check()
    kept.is_disk_full = True
    await kept.keeper.check()
    assert not kept.daemon.alerts_by_key
    await kept.grow_by(FAILOVER_BYTES)
    assert await StateFileStore(kept.path, FakeClock()).read() == await kept.store.read()


async def test_missing_space_is_critical_until_it_is_allocated(kept: KeptStore) -> None:
    kept.is_disk_full = True
    await kept.keeper.check()
    assert kept.daemon.severities_by_key == {("state-directory", str(kept.path)): "critical"}
    kept.is_disk_full = False
    await kept.keeper.check()
    assert not kept.daemon.alerts_by_key


async def test_file_that_a_backup_has_hard_linked_is_allocated_again(
    kept: KeptStore, tmp_path: Path
) -> None:
    await kept.keeper.check()
    os.link(kept.path, tmp_path / "backup")
    await kept.keeper.check()
    kept.is_disk_full = True
    await kept.grow_by(FAILOVER_BYTES)
    assert not (await StateFileStore(tmp_path / "backup", FakeClock()).read()).operator.pauses


async def test_file_that_someone_else_put_there_is_not_overwritten(
    kept: KeptStore, tmp_path: Path
) -> None:
    shutil.copy(kept.path, tmp_path / "old")
    await kept.grow_by(1000)
    old_content = (tmp_path / "old").read_bytes()
    (tmp_path / "old").rename(kept.path)
    await kept.keeper.check()
    assert kept.path.read_bytes() == old_content
