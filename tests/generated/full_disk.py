"""A file system that fills up, for the files that dnslb writes through `os` or SQLite."""

import errno
import os
import sqlite3
from pathlib import Path
from typing import Any

_BLOCK_BYTES = 4096
_real_pwrite = os.pwrite
_real_posix_fallocate = os.posix_fallocate
_real_statvfs = os.statvfs
_real_connect = sqlite3.connect
_real_replace = os.replace


class FillableDisk:
    """Once it is full, the files in ``directory`` get only the room that others there give up."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._quota_blocks: int | None = None

    def set_full(self, *, is_full: bool) -> None:
        self._quota_blocks = self._used_blocks() if is_full else None

    def _used_blocks(self) -> int:
        files = (path for path in self._directory.rglob("*") if path.is_file())
        return sum(_blocks_for(path.stat().st_size) for path in files)

    def _free_blocks(self, path: str | Path) -> int | None:
        """Return the room that is left at ``path``; None if it is not limited."""
        if self._quota_blocks is None or not Path(path).is_relative_to(self._directory):
            return None
        return max(0, self._quota_blocks - self._used_blocks())

    def _require_room(self, descriptor: int, size: int) -> None:
        if self._quota_blocks is None:
            return
        free_blocks = self._free_blocks(os.readlink(f"/proc/self/fd/{descriptor}"))
        new_blocks = _blocks_for(size) - _blocks_for(os.fstat(descriptor).st_size)
        if free_blocks is not None and new_blocks > free_blocks:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def pwrite(self, descriptor: int, data: bytes, offset: int) -> int:
        self._require_room(descriptor, offset + len(data))
        return _real_pwrite(descriptor, data, offset)

    def posix_fallocate(self, descriptor: int, offset: int, length: int) -> None:
        self._require_room(descriptor, offset + length)
        _real_posix_fallocate(descriptor, offset, length)

    def replace(self, source: str | Path, target: str | Path, **options: Any) -> None:
        """Buffered writes cannot be intercepted, so a file that has taken room fails here."""
        if Path(source).is_relative_to(self._directory) and self.is_overfull:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        _real_replace(source, target, **options)

    def statvfs(self, path: str | Path) -> os.statvfs_result:
        result = _real_statvfs(path)
        if (free_blocks := self._free_blocks(path)) is None:
            return result
        free_count = free_blocks * _BLOCK_BYTES // result.f_frsize
        return os.statvfs_result((*result[:3], free_count, free_count, *result[5:]))

    def connect(self, path: Path, **options: Any) -> sqlite3.Connection:
        connection = _real_connect(path, factory=_Database, **options)
        connection.disk = self
        return connection

    @property
    def is_overfull(self) -> bool:
        return self._quota_blocks is not None and self._used_blocks() > self._quota_blocks


class _Database(sqlite3.Connection):
    """SQLite's writes cannot be intercepted, so a transaction fails once it has taken the room."""

    disk: FillableDisk

    def execute(self, *arguments: Any) -> sqlite3.Cursor:
        cursor = super().execute(*arguments)
        if not self.in_transaction and self.disk.is_overfull:
            # The files cannot be shrunk again. Later transactions fail only if they take more.
            self.disk.set_full(is_full=True)
            raise sqlite3.OperationalError("database or disk is full")
        return cursor


def _blocks_for(size: int) -> int:
    return -(-size // _BLOCK_BYTES)
