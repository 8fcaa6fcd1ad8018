"""File access with timeouts, for paths that may block, such as a hung NFS mount or unopened pipe.

A hung system call cannot be cancelled, so each one runs in its own thread, which can be abandoned.
"""

import errno
import os
import stat
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from dnslb.net.system.systemd_credentials import RESTART_NOTE, is_credential

FILE_S_MAX = 5.0


class BackgroundCall[T]:
    """A blocking call that starts immediately in its own daemon thread."""

    def __init__(self, func: Callable[[], T]) -> None:
        self._func = func
        self._results: list[T] = []
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._run, name="dnslb file", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        try:
            self._results.append(self._func())
        except BaseException as error:  # noqa: BLE001  raised again by `result`
            self._error = error

    @property
    def is_done(self) -> bool:
        return not self._thread.is_alive()

    def result(self, timeout_s: float) -> T:
        """Return the call's result or raise its exception.

        Raises `TimeoutError` after ``timeout_s`` seconds.
        """
        self._thread.join(max(0.0, timeout_s))
        if self._error is not None:
            raise self._error
        if not self._results:
            message = (
                "file access timed out; check for a hung mount, or a named pipe that nothing "
                "writes to"
            )
            raise TimeoutError(errno.ETIMEDOUT, message)
        return self._results[0]


def call_with_timeout[T](func: Callable[[], T]) -> T:
    """Run ``func`` in a thread and return its result. Raises `TimeoutError` after `FILE_S_MAX`."""
    return BackgroundCall(func).result(FILE_S_MAX)


def read_file(path: str | Path, bytes_max: int) -> bytes:
    """Read up to ``bytes_max`` + 1 bytes of a file, so that the caller can detect an oversized one.

    Raises `OSError`, or ValueError for an invalid path.
    """

    def read() -> bytes:
        with open(path, "rb") as file:
            return file.read(bytes_max + 1)

    try:
        return call_with_timeout(read)
    except FileNotFoundError as error:
        if not is_credential(path):
            raise
        raise FileNotFoundError(errno.ENOENT, f"{error.strerror}; {RESTART_NOTE}", path) from error


def check_can_create(directory: Path) -> None:
    """Raise the `OSError` that creating ``directory``, or a file in it, would raise.

    Creates nothing.
    """
    ancestor = directory
    while True:
        try:
            mode = os.stat(ancestor).st_mode
            break
        except FileNotFoundError:
            if ancestor.is_symlink() or ancestor == ancestor.parent:
                raise
            ancestor = ancestor.parent
    if not stat.S_ISDIR(mode):
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR))
    if not os.access(ancestor, os.W_OK | os.X_OK):
        code = errno.EROFS if os.statvfs(ancestor).f_flag & os.ST_RDONLY else errno.EACCES
        raise OSError(code, os.strerror(code))


class SecretFile(NamedTuple):
    """The file that a secret was loaded from."""

    path: Path
    renew: Callable[[], bool]
    """Rereads the file (blocking) after a service rejects the secret; returns whether it changed.
    """


def format_path_with_mtime(path: str | Path) -> str:
    """Format ``path`` with its modification time, for use in a message. Uses blocking I/O."""
    if is_credential(path):  # The copy has the time at which the service started.
        return str(path)
    try:
        modified_at = datetime.fromtimestamp(call_with_timeout(lambda: os.stat(path).st_mtime), UTC)
    except OSError:
        return str(path)
    return f"{path} (last changed {modified_at:%Y-%m-%d %H:%M:%S}Z)"


def new_password_advice(path: Path) -> str:
    """Return when a new password in the file at ``path`` takes effect. Uses blocking I/O."""
    if is_credential(path):
        return RESTART_NOTE
    return f"a new password in {format_path_with_mtime(path)} is picked up automatically"


def sync_directory(directory: Path) -> None:
    """Make file creations and renames in a directory durable. Blocks, and may raise `OSError`."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
