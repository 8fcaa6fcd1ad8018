"""Installs files atomically, with the intended owner and permissions."""

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

from dnslb.config.syntax.errors import read_error_text
from dnslb.errors import LocalError
from dnslb.net.system.atomic_files import replace_file
from dnslb.net.system.file_io_timeouts import sync_directory
from dnslb.net.system.path_checks import exists


def has_only_comments(path: Path) -> bool:
    """Return whether a configuration file exists but has only comments, so that it is safe to
    replace.
    """
    try:
        lines = path.read_text(encoding="utf-8").splitlines()
    except OSError, ValueError:
        return False
    return all(not line.strip() or line.lstrip().startswith("#") for line in lines)


def read_installed_file(path: Path) -> bytes | None:
    """Return the content of a file, or None if it does not exist. Raises `LocalError`."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise LocalError(read_error_text(path, error.strerror)) from error


def back_up(path: Path) -> None:
    """Keep a file's current content under a new name, and print that. Raises `LocalError`."""
    backup_number = 1
    backup_path = path.with_name(f"{path.name}.before")
    while exists(backup_path):
        backup_number += 1
        backup_path = path.with_name(f"{path.name}.before-{backup_number}")
    try:
        backup_path.hardlink_to(path)
    except OSError as error:
        raise LocalError(f"cannot create {backup_path}: {error.strerror}") from error
    print(f"Saved the previous {path.name} as {backup_path}.")


class NewFile(NamedTuple):
    """A file to install. An ``owner`` or ``gid`` of -1 keeps that of the current process."""

    path: Path
    content: bytes
    mode: int
    owner: int = -1
    gid: int = -1


def replace_files(files: Sequence[NewFile]) -> list[Path]:
    """Install files, and return those whose content changed. Raises `LocalError`.

    All are written before the first is renamed into place, so that a full disk cannot leave a new
    certificate beside an old key.
    """
    changed_paths = [file.path for file in files if read_installed_file(file.path) != file.content]
    try:
        with contextlib.ExitStack() as renames:
            for file in reversed(files):  # The stack renames the last one first.
                _write_file(file, renames.enter_context(replace_file(file.path, fsync=False)))
        for file in files:
            sync_directory(file.path.parent)
    except OSError as error:
        path = error.filename2 or file.path  # A failed rename names its target.
        raise LocalError(f"{path} cannot be written: {error.strerror}") from error
    return changed_paths


def _write_file(new_file: NewFile, file: BinaryIO) -> None:
    file.write(new_file.content)
    os.fchown(file.fileno(), new_file.owner, new_file.gid)
    os.fchmod(file.fileno(), new_file.mode)
    file.flush()
    os.fsync(file.fileno())
