"""Installs files atomically, with the intended owner and permissions."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from dnslb.config.syntax.errors import cannot_read
from dnslb.errors import LocalError
from dnslb.net.system.file_io_timeouts import sync_directory


def has_only_comments(path: Path) -> bool:
    """Return whether a configuration file exists but has only comments, so that it is safe to
    replace.
    """
    try:
        lines = path.read_text(encoding="utf-8").splitlines()
    except (OSError, ValueError):
        return False
    return all(not line.strip() or line.lstrip().startswith("#") for line in lines)


def read_installed(path: Path) -> bytes | None:
    """Return the content of a file, or None if it does not exist. Raises `LocalError`."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise LocalError(cannot_read(path, error.strerror)) from error


class NewFile(NamedTuple):
    """A file to install. An ``owner`` or ``group`` of -1 keeps that of the current process."""

    path: Path
    content: bytes
    mode: int
    owner: int = -1
    group: int = -1


def replace_files(files: Sequence[NewFile]) -> list[Path]:
    """Install files, and return those whose content changed. Raises `LocalError`.

    All are written before the first is renamed into place, so that a full disk cannot leave a new
    certificate beside an old key.
    """
    changed = [one.path for one in files if read_installed(one.path) != one.content]
    staged = {one.path: one.path.with_name(f".{one.path.name}.new") for one in files}
    try:
        for one in files:
            _stage(one, staged[one.path])
        for one in files:
            staged[one.path].replace(one.path)
        for one in files:
            sync_directory(one.path.parent)
    except OSError as error:
        for path in staged.values():
            with contextlib.suppress(OSError):
                path.unlink()
        raise LocalError(f"{one.path} cannot be written: {error.strerror}") from error
    return changed


def _stage(new: NewFile, path: Path) -> None:
    path.unlink(missing_ok=True)
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    with open(os.open(path, flags, 0o600), "wb") as file:
        file.write(new.content)
        os.fchown(file.fileno(), new.owner, new.group)
        os.fchmod(file.fileno(), new.mode)
        file.flush()
        os.fsync(file.fileno())
