"""Many renames share few syncs, and a write is confirmed only by a sync that began after it."""

from __future__ import annotations

import errno
import os
import threading
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.providers.zonefile.disk import DirectorySync


class SlowDisk:
    """A disk on which each sync blocks until the test releases it."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.begun = 0
        self.error: OSError | None = None
        self._go = threading.Semaphore(0)
        self._news = trio.Event()
        monkeypatch.setattr(os, "fsync", self._sync)

    def _sync(self, descriptor: int) -> None:
        trio.from_thread.run_sync(self._note_begun)
        self._go.acquire()
        if self.error is not None:
            raise self.error

    def _note_begun(self) -> None:
        self.begun += 1
        self._news.set()

    async def wait_begun(self, count: int) -> None:
        while self.begun < count:
            self._news = trio.Event()
            await self._news.wait()

    def let_go(self, count: int = 1) -> None:
        self._go.release(count)


async def test_concurrent_waiters_share_the_next_directory_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, syncs, done = SlowDisk(monkeypatch), DirectorySync(), []

    async def sync(name: str) -> None:
        await syncs.sync(tmp_path)
        done.append(name)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(sync, "first")
        await disk.wait_begun(1)
        for number in range(50):
            nursery.start_soon(sync, f"later {number}")
        await trio.testing.wait_all_tasks_blocked()
        disk.let_go()
        await disk.wait_begun(2)
        assert done == ["first"]
        disk.let_go()
    assert len(done) == 51
    assert disk.begun == 2


async def test_failed_sync_fails_only_its_own_waiters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, syncs, failed = SlowDisk(monkeypatch), DirectorySync(), []
    disk.error = OSError(errno.EIO, "broken")

    async def sync() -> None:
        try:
            await syncs.sync(tmp_path)
        except OSError as e:
            failed.append(e.errno)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(sync)
        nursery.start_soon(sync)
        disk.let_go(2)
    assert failed == [errno.EIO] * 2
    disk.error = None
    disk.let_go()
    await syncs.sync(tmp_path)


async def test_cancelled_caller_still_waits_for_the_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new file is already in place, so its durability is part of the write's outcome."""
    disk, syncs = SlowDisk(monkeypatch), DirectorySync()
    disk.let_go()
    with trio.CancelScope() as scope:
        scope.cancel()
        await syncs.sync(tmp_path)
    assert disk.begun == 1
