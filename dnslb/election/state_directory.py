"""Creates and locks an instance's state directory, so that only one daemon can use it."""

import contextlib
import fcntl
import logging
import os
import stat
import time
from pathlib import Path
from typing import NamedTuple, Self

from dnslb.errors import LocalError, StoreError
from dnslb.net.system.file_io_timeouts import call_with_timeout, check_can_create, sync_directory
from dnslb.net.system.path_checks import is_dir

log = logging.getLogger(__name__)

STATE_FILE_NAME = "state.json"
LOCK_FILE_NAME = "lock"
REPLACED_SUFFIX = ".replaced"
"""If someone replaces a state file while dnslb is running, dnslb keeps their file under this suffix
and rewrites its own.
"""
LOCK_ATTEMPTS_MAX = 5
LOCK_RETRY_S = 0.02


def _chown_to_directory_owner(descriptor: int, directory: Path) -> None:
    """Chown a newly created file to the owner of ``directory``, if running as root.

    Otherwise running dnslb as root, by accident or for ``dnslb raft recover``, would lock the
    service user out.
    """
    if os.geteuid() != 0:
        return
    directory_stat = directory.stat()
    file_stat = os.fstat(descriptor)
    # Skip hard links: an attacker could link a file from elsewhere to have root chown it.
    is_safe = file_stat.st_uid == 0 and (stat.S_ISDIR(file_stat.st_mode) or file_stat.st_nlink == 1)
    if is_safe and directory_stat.st_uid != 0:
        # Ignore a failure: in a user namespace the directory's owner may not exist, and then no
        # service runs as that user either.
        with contextlib.suppress(OSError):
            os.fchown(descriptor, directory_stat.st_uid, directory_stat.st_gid)


def open_and_chown(path: Path, flags: int) -> int:
    """Open a new file or directory, and give it to the owner of its parent directory.

    Files are created with mode 0600. Symbolic links are not followed. Raises OSError on failure.
    """
    descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    try:
        _chown_to_directory_owner(descriptor, path.parent)
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


class FileStamp(NamedTuple):
    """File metadata that changes whenever the file is replaced or written to."""

    device: int
    inode: int
    size: int
    modified_ns: int

    @classmethod
    def from_stat(cls, file_stat: os.stat_result) -> Self:
        return cls(file_stat.st_dev, file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns)


def read_stamp(path: Path) -> FileStamp | None:
    """Return the stamp of the file at ``path``, or None if it is missing or inaccessible."""
    try:
        return FileStamp.from_stat(os.stat(path))
    except OSError:
        return None


def _find_mount_point(path: Path) -> Path:
    real = Path(os.path.realpath(path))
    return next((p for p in (real, *real.parents) if os.path.ismount(p)), Path(real.root))


def _make_directory(directory: Path, mode: int) -> None:
    if is_dir(directory):
        return
    _make_directory(directory.parent, 0o777)
    directory.mkdir(mode, exist_ok=True)
    os.close(open_and_chown(directory, os.O_RDONLY | os.O_DIRECTORY))
    # An unreadable parent directory cannot be synced, but it is still usable.
    with contextlib.suppress(PermissionError):
        sync_directory(directory.parent)


def _unusable_error(path: Path, error: OSError) -> StoreError:
    is_denied = isinstance(error, PermissionError)
    advice = "Make the user that runs dnslb its owner" if is_denied else "Correct that"
    return StoreError(
        f"The state directory {path} cannot be used: {error.strerror}. {advice}, or choose another "
        "directory with --state-dir (with Raft: --raft-dir)."
    )


def check_usable(path: Path) -> None:
    """Raise `LocalError` if `StateDirectory` could not create or open ``path``.

    Creates nothing and takes no lock, so it also works while the daemon is running.
    """
    try:
        call_with_timeout(lambda: check_can_create(path))
    except OSError as error:
        raise _unusable_error(path, error) from error


def is_in_use(path: Path) -> bool:
    """Return whether any process holds the directory's lock."""
    try:
        descriptor = os.open(path / LOCK_FILE_NAME, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW)
    except OSError:
        return False
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return False
    finally:
        os.close(descriptor)
    return False


class StateDirectory:
    """An exclusively locked state directory, created with mode 0700 if it is missing.

    Raises `LocalError` if it is in use, and its subclass `StoreError` if it cannot be created or
    locked for another reason. The lock is an flock(2), which the kernel releases when the process
    exits, so there is never a stale lock to remove.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        try:
            self._lock_fd = self._open_and_lock()
        except OSError as error:
            raise _unusable_error(path, error) from error
        self._mount_point = _find_mount_point(path)

    def is_locked(self) -> bool:
        """Return whether the lock file at the path is still the one that this process holds."""
        try:
            return os.path.samestat(os.stat(self.path / LOCK_FILE_NAME), os.fstat(self._lock_fd))
        except OSError:
            return False

    def relock_if_lost(self) -> None:
        """Recreate and lock the state directory if this process's lock file is gone. Raises
        `LocalError`.

        If the directory's file system has been unmounted, nothing is created. Mounting it again
        would hide the new files and bring back an outdated state.
        """
        if self.is_locked():
            return
        mount_point = self._mount_point
        if mount_point != Path(mount_point.root) and not os.path.ismount(mount_point):
            raise LocalError(f"The file system at {mount_point} is no longer mounted.")
        try:
            descriptor = self._open_and_lock()
        except OSError as err:
            raise LocalError(f"The directory cannot be created or locked: {err.strerror}.") from err
        old_descriptor, self._lock_fd = self._lock_fd, descriptor
        os.close(old_descriptor)
        self._mount_point = _find_mount_point(self.path)

    def _open_and_lock(self) -> int:
        _make_directory(self.path, 0o700)
        descriptor = open_and_chown(self.path / LOCK_FILE_NAME, os.O_RDWR | os.O_CREAT)
        try:
            self._lock_and_write_pid(descriptor)
        except BaseException:
            os.close(descriptor)
            raise
        return descriptor

    def _lock_and_write_pid(self, descriptor: int) -> None:
        try:
            self._take_lock(descriptor)
        except BlockingIOError as error:
            holder_pid = os.pread(descriptor, 20, 0).decode("ascii", "replace").strip()
            holder = f"process {holder_pid}" if holder_pid.isdigit() else "another process"
            raise LocalError(
                f"The state directory {self.path} is in use by {holder}; stop that dnslb first.",
                in_use=True,
            ) from error
        except OSError as error:
            raise StoreError(
                f"The state directory {self.path} cannot be locked: {error.strerror}."
            ) from error
        try:
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
        except OSError as error:
            # The process id only improves a message. Exiting on a full disk would page nobody.
            log.warning("cannot write the process id in %s: %s", self.path, error.strerror)

    def _take_lock(self, descriptor: int) -> None:
        """Take the lock, retrying briefly because `is_in_use` may hold it for an instant."""
        for _ in range(LOCK_ATTEMPTS_MAX - 1):
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return
            time.sleep(LOCK_RETRY_S)
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def close(self) -> None:
        """Release the lock. Safe to call more than once."""
        if self._lock_fd >= 0:
            os.close(self._lock_fd)
            self._lock_fd = -1

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()
