"""Creates, rotates, compresses and prunes the files of a journal.

The newest file (such as ``00000007.jsonl``) is appended to; older ones (``00000006.jsonl.gz``) are
closed, and have a summary (``00000006.summary``). All I/O is blocking, and disk errors raise
`OSError`.
"""

import errno
import gzip
import logging
import os
import re
import shutil
import threading
import zlib
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from io import BufferedIOBase
from pathlib import Path

from dnslb.journal.codec.line_format import CorruptLine
from dnslb.net.system.atomic_files import replace_file
from dnslb.net.system.file_io_timeouts import sync_directory

log = logging.getLogger(__name__)

DIRECTORY = "journal"
_NAME = re.compile(r"(\d{8})\.jsonl(\.gz)?")
_GZIP_LEVEL = 6
_LARGE_FILE_BYTES = 8 << 20
_LARGE_FILE_GZIP_LEVEL = 3
"""A large file mostly repeats long lists, for which this takes 60% less time and 10% more space."""
DISK_SHARE_MAX = 0.25
"""The largest fraction of the disk that the journal uses, regardless of the settings."""
FREE_BYTES_MIN = 64 << 20
FREE_SHARE_MIN = 0.1
"""The fraction of the disk to leave free, or `FREE_BYTES_MIN` if that is smaller."""


def list_journal_files(directory: Path) -> list[Path]:
    """Return the journal's files, oldest first, or an empty list if there is no journal."""
    try:
        names = [entry.name for entry in os.scandir(directory)]
    except FileNotFoundError:
        return []
    names_by_number = {m[1]: name for name in sorted(names) if (m := _NAME.fullmatch(name))}
    return [directory / names_by_number[number] for number in sorted(names_by_number)]


def file_number(path: Path) -> int:
    """Return the sequence number of a journal file. Consecutive files have consecutive numbers."""
    return int(path.name[:8])


def is_closed(path: Path) -> bool:
    """Return whether a journal file is compressed, and so will not change any more."""
    return path.suffix == ".gz"


def summary_path(path: Path) -> Path:
    """Return where a journal file's summary is saved."""
    return path.with_name(f"{file_number(path):08}.summary")


def _open_journal_file(path: Path) -> BufferedIOBase | None:
    """Open a file that the writer may have compressed since it was listed; None if it has expired.

    The compressed file exists before the original is deleted, so this order cannot miss both.
    """
    if not is_closed(path):
        with suppress(FileNotFoundError):
            return path.open("rb")
        path = path.with_name(f"{path.name}.gz")
    try:
        return gzip.open(path)
    except FileNotFoundError:
        return None


def read_raw_lines(path: Path, *, include_partial: bool = False) -> Iterator[bytes]:
    """Yield the lines of a listed file; a partly written last one only with ``include_partial``.

    A file that has expired since it was listed yields nothing. Raises `CorruptLine` when the rest
    of the file cannot be decompressed.
    """
    if (file := _open_journal_file(path)) is None:
        return
    with file:
        try:
            for line in file:
                if include_partial or line.endswith(b"\n"):
                    yield line
        except (EOFError, gzip.BadGzipFile, zlib.error) as error:
            raise CorruptLine(str(error)) from error


class JournalFileWriter:
    """Appends to the newest journal file, and deletes older ones beyond ``bytes_max`` or
    ``age_s_max``. It passes each file to ``before_delete`` first.
    """

    def __init__(
        self,
        directory: Path,
        bytes_max: int,
        age_s_max: float,
        before_delete: Callable[[Path], None] = lambda path: None,
    ) -> None:
        self._before_delete = before_delete
        self._directory = directory
        self._bytes_max = bytes_max
        self._age_s_max = age_s_max
        self._current_path: Path | None = None
        self._write_queue: deque[bytes] = deque()
        self._lock = threading.Lock()

    def rotate(self, now_wall: float) -> None:
        """Start a new file, compress the previous one and delete expired ones.

        Pass 0 as ``now_wall`` right after a clock jump, so that no file is deleted for its age.
        """
        if self._current_path is None:
            # With a Kubernetes Lease, nothing else creates the state directory.
            self._directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._directory.mkdir(mode=0o700, exist_ok=True)
        for tmp in self._directory.glob("*.part"):
            tmp.unlink()  # Remove partial files left by a process that exited during compression.
        for gzip_path in self._directory.glob("*.gz"):
            # Remove the uncompressed original if it was left behind after compression.
            gzip_path.with_suffix("").unlink(missing_ok=True)
        older_files = list_journal_files(self._directory)
        if older_files and not is_closed(older_files[-1]) and not older_files[-1].stat().st_size:
            path = older_files.pop()  # Its header could not be written, for example on a full disk.
        else:
            path = self._create_file_after(older_files)
        with self._lock:
            self._current_path = path
            self._write_queue.clear()
        for older_file in older_files:
            if not is_closed(older_file):
                _compress_file(older_file)
        self._prune_old_files(now_wall)

    def _create_file_after(self, older_files: list[Path]) -> Path:
        newest_number = file_number(older_files[-1]) if older_files else 0
        if older_files and is_closed(older_files[-1]):
            # The newest file was deleted. Leave its number unused, so that readers see the gap.
            newest_number += 1
        path = self._directory / f"{newest_number + 1:08}.jsonl"
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY | os.O_CLOEXEC, 0o600))
        sync_directory(self._directory)
        return path

    def enqueue(self, data: bytes) -> None:
        """Queue data for `flush` without blocking."""
        self._write_queue.append(data)

    def flush(self) -> None:
        """Write the queued data in order. Safe to call from several threads."""
        with self._lock:
            assert self._current_path is not None
            self._free_disk_space()
            # Never recreate a deleted file, because it would have no header.
            flags = os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC
            with open(os.open(self._current_path, flags), "ab") as file:
                while self._write_queue:
                    file.write(self._write_queue.popleft())

    def sync(self) -> None:
        """Make the written data durable. This can be slow, so `flush` may run concurrently."""
        assert self._current_path is not None
        with self._current_path.open("rb") as file:
            os.fdatasync(file.fileno())

    def _prune_old_files(self, now_wall: float) -> None:
        files = list_journal_files(self._directory)[:-1]
        file_stats = {path: path.stat() for path in files}
        # A file may have been deleted without its summary, for example by the operator.
        for orphan in {*self._directory.glob("*.summary")} - {*map(summary_path, files)}:
            orphan.unlink(missing_ok=True)
        sizes = {path: _stored_bytes(path) for path in files}
        total_bytes = sum(sizes.values())
        fs_stats = os.statvfs(self._directory)
        bytes_max = min(self._bytes_max, DISK_SHARE_MAX * fs_stats.f_blocks * fs_stats.f_frsize)
        # After a reboot the clock may be years ahead, so measure ages from the newest file.
        now_wall = min([now_wall, *(file_stats[path].st_mtime for path in files[-1:])])
        for path in files:
            if total_bytes <= bytes_max and file_stats[path].st_mtime >= now_wall - self._age_s_max:
                break
            self._delete_file(path)
            total_bytes -= sizes[path]

    def _free_disk_space(self) -> None:
        """Delete the oldest files until enough disk space is free, or raise `OSError`.

        The state file may be on the same disk, and DNS updates stop if it cannot be written. If
        another program has filled the disk so far that no deletion can help, all files are kept.
        """
        while (missing_bytes := self._missing_free_bytes()) > 0:
            older_files = list_journal_files(self._directory)[:-1]
            if sum(map(_stored_bytes, older_files)) < missing_bytes:
                message = (
                    "the disk is almost full, and dnslb reserves the remaining space for saving "
                    "its state"
                )
                raise OSError(errno.ENOSPC, message)
            self._delete_file(older_files[0])
            log.warning("deleted %s, because the disk is almost full", older_files[0])

    def _delete_file(self, path: Path) -> None:
        self._before_delete(path)
        summary_path(path).unlink(missing_ok=True)
        path.unlink()

    def _missing_free_bytes(self) -> float:
        fs_stats = os.statvfs(self._directory)
        free_bytes_min = min(FREE_BYTES_MIN, FREE_SHARE_MIN * fs_stats.f_blocks * fs_stats.f_frsize)
        return free_bytes_min - fs_stats.f_bavail * fs_stats.f_frsize


def _stored_bytes(path: Path) -> int:
    """Return the size of a journal file together with its summary."""
    size_bytes = path.stat().st_size
    with suppress(FileNotFoundError):
        size_bytes += summary_path(path).stat().st_size
    return size_bytes


def _compress_file(path: Path) -> None:
    """Compress a file, keeping its modification time, which dates its last line.

    After a power failure, either the original or the compressed file is intact.
    """
    gzip_path = path.with_name(f"{path.name}.gz")
    source_stat = path.stat()
    level = _LARGE_FILE_GZIP_LEVEL if source_stat.st_size > _LARGE_FILE_BYTES else _GZIP_LEVEL
    with path.open("rb") as source, replace_file(gzip_path) as file:
        with gzip.open(file, "wb", compresslevel=level) as gzip_file:
            shutil.copyfileobj(source, gzip_file, 1 << 18)
        file.flush()
        os.utime(file.fileno(), ns=(source_stat.st_atime_ns, source_stat.st_mtime_ns))
    sync_directory(path.parent)
    path.unlink()
