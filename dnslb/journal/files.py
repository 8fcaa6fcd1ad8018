"""The files of a journal: ``00000007.jsonl`` grows, ``00000006.jsonl.gz`` and older are finished.

Everything here blocks, and raises `OSError` where the disk does. What is damaged costs the rest of
that file and nothing else.
"""

from __future__ import annotations

import errno
import gzip
import os
import re
import shutil
import threading
import zlib
from collections import deque
from collections.abc import Iterator
from pathlib import Path

from dnslb.journal.line_format import Damaged
from dnslb.net.file_access import sync_directory

DIRECTORY = "journal"
_NAME = re.compile(r"(\d{8})\.jsonl(\.gz)?")
_GZIP_LEVEL = 6
DISK_SHARE_MAX = 0.25
"""Of the disk, at most this much is used, whatever the settings allow."""
FREE_BYTES_MIN = 64 << 20
FREE_SHARE_MIN = 0.1
"""The smaller of both stays free."""


def files_in(directory: Path) -> list[Path]:
    """The files of the journal, oldest first; none if there is no journal."""
    try:
        names = [entry.name for entry in os.scandir(directory)]
    except FileNotFoundError:
        return []
    found = {m[1]: name for name in sorted(names) if (m := _NAME.fullmatch(name))}
    return [directory / found[number] for number in sorted(found)]


def number_of(path: Path) -> int:
    """Files that follow each other have numbers that follow each other."""
    return int(path.name[:8])


def lines_in(path: Path) -> Iterator[bytes]:
    """The whole lines of a file. One that is being written may end in the middle of a line. Raises
    `Damaged` where it cannot be read any more."""
    with gzip.open(path) if path.suffix == ".gz" else path.open("rb") as file:
        try:
            for line in file:
                if line.endswith(b"\n"):
                    yield line
        except (EOFError, gzip.BadGzipFile, zlib.error) as error:
            raise Damaged(str(error)) from error


class JournalFiles:
    """Appends to the newest file. ``bytes_max``, ``age_s_max``: what older files are kept."""

    def __init__(self, directory: Path, bytes_max: int, age_s_max: float) -> None:
        self._directory = directory
        self._bytes_max = bytes_max
        self._age_s_max = age_s_max
        self._open: Path | None = None
        self._waiting: deque[bytes] = deque()
        self._lock = threading.Lock()

    def begin(self, wall: float) -> None:
        """Starts a new file, compresses the one before, and removes what is too old. ``wall``: 0 if
        the clock was just set; then nothing is."""
        self._directory.mkdir(mode=0o700, exist_ok=True)
        for part in self._directory.glob("*.part"):
            part.unlink()  # of a process that ended while it compressed
        for packed in self._directory.glob("*.gz"):
            packed.with_suffix("").unlink(missing_ok=True)  # of one that ended just after that
        older = files_in(self._directory)
        newest = number_of(older[-1]) if older else 0
        path = self._directory / f"{newest + 1:08}.jsonl"
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_CLOEXEC, 0o600))
        sync_directory(self._directory)
        with self._lock:
            self._open = path
            self._waiting.clear()
        for one in older:
            if one.suffix != ".gz":
                _compress(one)
        self._prune(wall)

    def put(self, data: bytes) -> None:
        """Queues it for `flush`; does not block."""
        self._waiting.append(data)

    def flush(self) -> None:
        """Writes what is queued, in its order, also if several threads do this."""
        with self._lock:
            assert self._open is not None
            self._make_room()
            with self._open.open("ab") as file:
                while self._waiting:
                    file.write(self._waiting.popleft())

    def sync(self) -> None:
        """Lets a power cut not undo what was written. Takes long on a slow disk, so `flush` may go
        on meanwhile."""
        assert self._open is not None
        with self._open.open("rb") as file:
            os.fdatasync(file.fileno())

    def _prune(self, wall: float) -> None:
        files = files_in(self._directory)[:-1]
        sizes = {path: path.stat() for path in files}
        total = sum(found.st_size for found in sizes.values())
        disk = os.statvfs(self._directory)
        bytes_max = min(self._bytes_max, DISK_SHARE_MAX * disk.f_blocks * disk.f_frsize)
        # After a boot the clock may be years ahead. So a file is as old as the newest one says.
        wall = min([wall, *(sizes[path].st_mtime for path in files[-1:])])
        for path in files:
            if total <= bytes_max and sizes[path].st_mtime >= wall - self._age_s_max:
                break
            path.unlink()
            total -= sizes[path].st_size

    def _make_room(self) -> None:
        """The state of dnslb may lie on the same disk, and without it no change of DNS goes out."""
        older = files_in(self._directory)[:-1]
        while not self._has_room():
            if not older:
                why = "the disk is almost full, and the rest of it is left to the state of dnslb"
                raise OSError(errno.ENOSPC, why)
            older.pop(0).unlink()

    def _has_room(self) -> bool:
        disk = os.statvfs(self._directory)
        least = min(FREE_BYTES_MIN, FREE_SHARE_MIN * disk.f_blocks * disk.f_frsize)
        return disk.f_bavail * disk.f_frsize >= least


def _compress(path: Path) -> None:
    """Keeps the time of the last change: that of its newest line. A power cut leaves one of both
    files whole."""
    done = path.with_name(f"{path.name}.gz")
    part = path.with_name(f"{path.name}.part")
    with path.open("rb") as whole, part.open("wb") as file:
        with gzip.open(file, "wb", compresslevel=_GZIP_LEVEL) as packed:
            shutil.copyfileobj(whole, packed, 1 << 18)
        file.flush()
        os.fsync(file.fileno())
    changed = path.stat()
    os.chmod(part, 0o600)
    os.utime(part, ns=(changed.st_atime_ns, changed.st_mtime_ns))
    part.replace(done)
    sync_directory(path.parent)
    path.unlink()
