"""Replaces a file atomically. dnslbctl may not import `dnslb.net`, which does so for the daemon."""

import contextlib
import os
import tempfile


def replace_file(path: str, data: bytes, mode: int = 0o600) -> None:
    """Replace a file, or the target of a link. Raises `OSError`, and then leaves it unchanged."""
    path = os.path.realpath(path)
    directory, name = os.path.split(path)
    descriptor, temp_path = tempfile.mkstemp(prefix=f".{name}.", suffix=".part", dir=directory)
    try:
        with open(descriptor, "wb") as file:
            os.fchmod(descriptor, mode)
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        os.replace(temp_path, path)
    except BaseException:
        os.unlink(temp_path)
        raise
    # Ignore errors, since not every directory can be synced. A power cut then leaves either the old
    # file or the new one.
    with contextlib.suppress(OSError):
        directory_fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(directory_fd)
        finally:
            os.close(directory_fd)
