"""Access to files that may hang: on a mount whose server is gone, or a pipe without a writer.

Such a call cannot be cancelled, so it runs in a thread of its own, which may be left behind.
"""

from __future__ import annotations

import codecs
import errno
import os
import stat
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Generic, NamedTuple, TypeVar

FILE_S_MAX = 5.0
T = TypeVar("T")


class Attempt(Generic[T]):
    """Runs ``work`` in a thread, at once."""

    def __init__(self, work: Callable[[], T]) -> None:
        self._work = work
        self._results: list[T] = []
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._run, name="dnslb file", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        try:
            self._results.append(self._work())
        except BaseException as error:  # noqa: BLE001  raised again by `result`
            self._error = error

    @property
    def is_over(self) -> bool:
        return not self._thread.is_alive()

    def result(self, wait_s: float) -> T:
        """What ``work`` returned or raises. Blocks for at most ``wait_s`` seconds, then raises
        `TimeoutError`."""
        self._thread.join(max(0.0, wait_s))
        if self._error is not None:
            raise self._error
        if not self._results:
            why = "no answer in time (a mount that hangs, or a pipe without a writer?)"
            raise TimeoutError(errno.ETIMEDOUT, why)
        return self._results[0]


def in_time(work: Callable[[], T]) -> T:
    """What ``work`` returns or raises; `TimeoutError` after `FILE_S_MAX` seconds."""
    return Attempt(work).result(FILE_S_MAX)


def read_file(path: str | Path, bytes_max: int) -> bytes:
    """At most ``bytes_max`` + 1 bytes, so that the caller sees if there is more. Raises `OSError`,
    and ValueError for a name that no file can have."""

    def read() -> bytes:
        with open(path, "rb") as file:
            return file.read(bytes_max + 1)

    return in_time(read)


def why_not_run(program: str) -> str | None:
    """Why it cannot be started; None if it can."""
    try:
        is_there = in_time(lambda: os.path.isfile(program))
        may_run = is_there and in_time(lambda: os.access(program, os.X_OK))
    except TimeoutError as error:
        return f"{program!r} cannot be run: {error.strerror}"
    if may_run:
        return None
    return f"{program!r} cannot be run: {'permission denied' if is_there else 'no such file'}"


def check_makeable(directory: Path) -> None:
    """Raises the `OSError` that making ``directory``, or a file in it, would; makes nothing."""
    place = directory
    while True:
        try:
            mode = os.stat(place).st_mode
            break
        except FileNotFoundError:
            if place.is_symlink() or place == place.parent:
                raise
            place = place.parent
    if not stat.S_ISDIR(mode):
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR))
    if not os.access(place, os.W_OK | os.X_OK):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))


class SecretFile(NamedTuple):
    """Where a secret comes from. ``renew``: reads it again, for when a service refuses it, and
    returns whether it is another one by now. It blocks."""

    path: Path
    renew: Callable[[], bool]


def dated(path: str | Path) -> str:
    """``path`` with the time of its last change, for a sentence. Blocks."""
    try:
        changed = datetime.fromtimestamp(in_time(lambda: os.stat(path).st_mtime), UTC)
    except OSError:
        return str(path)
    return f"{path} (last changed {changed:%Y-%m-%d %H:%M:%S}Z)"


def sync_directory(directory: Path) -> None:
    """Makes new names and renames in it durable. Blocks; raises `OSError`."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def to_text(content: bytes) -> str:
    """UTF-8 text, or UTF-16 that begins with a byte-order mark, as PowerShell writes it. The mark
    is no part of the text. Raises `UnicodeDecodeError`."""
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return content.decode("utf-16")
    return content.decode("utf-8-sig")
