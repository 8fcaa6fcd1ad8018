"""Many renames share few syncs, and a write is confirmed only by a sync that began after it."""

import errno
import os
import threading
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.providers.zonefile.disk import DirectorySyncer


class SlowDisk:
    """A disk on which each sync blocks until the test releases it."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.started_sync_count = 0
        self.error: OSError | None = None
        self._permits = threading.Semaphore(0)
        self._sync_started = trio.Event()
        monkeypatch.setattr(os, "fsync", self._sync)

    def _sync(self, descriptor: int) -> None:
        trio.from_thread.run_sync(self._record_start)
        self._permits.acquire()
        if self.error is not None:
            raise self.error

    def _record_start(self) -> None:
        self.started_sync_count += 1
        self._sync_started.set()

    async def wait_started(self, count: int) -> None:
        while self.started_sync_count < count:
            self._sync_started = trio.Event()
            await self._sync_started.wait()

    def release_syncs(self, count: int = 1) -> None:
        self._permits.release(count)


async def test_concurrent_waiters_share_the_next_directory_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, directory_sync, finished_names = SlowDisk(monkeypatch), DirectorySyncer(), []

    async def sync(name: str) -> None:
        await directory_sync.sync(tmp_path)
        finished_names.append(name)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(sync, "first")
        await disk.wait_started(1)
        for i in range(50):
            nursery.start_soon(sync, f"later {i}")
        await trio.testing.wait_all_tasks_blocked()
        disk.release_syncs()
        await disk.wait_started(2)
        assert finished_names == ["first"]
        disk.release_syncs()
    assert len(finished_names) == 51
    assert disk.started_sync_count == 2


async def test_failed_sync_fails_only_its_own_waiters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, directory_sync, errnos = SlowDisk(monkeypatch), DirectorySyncer(), []
    disk.error = OSError(errno.EIO, "broken")

    async def sync() -> None:
        try:
            await directory_sync.sync(tmp_path)
        except OSError as error:
            errnos.append(error.errno)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(sync)
        nursery.start_soon(sync)
        disk.release_syncs(2)
    assert errnos == [errno.EIO] * 2
    disk.error = None
    disk.release_syncs()
    await directory_sync.sync(tmp_path)


async def test_cancelled_caller_still_waits_for_the_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new file is already in place, so its durability is part of the write's outcome."""
    disk, directory_sync = SlowDisk(monkeypatch), DirectorySyncer()
    disk.release_syncs()
    with trio.CancelScope() as scope:
        scope.cancel()
        await directory_sync.sync(tmp_path)
    assert disk.started_sync_count == 1
