"""Replaces a file atomically, so that a reader finds either its old or its new content."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO


@contextmanager
def replace_file(path: Path, *, fsync: bool = True) -> Iterator[BinaryIO]:
    """Yield a new file with mode 0600, which replaces ``path`` unless the block raises.

    Blocks, and may raise `OSError`. To make the rename durable too, call `sync_directory`.
    """
    prefix = f".{path.name}."
    for leftover in path.parent.glob(f"{prefix}*.part"):  # Left by a process that was killed.
        leftover.unlink(missing_ok=True)
    descriptor, temp_path = tempfile.mkstemp(".part", prefix, path.parent)
    try:
        with open(descriptor, "wb") as file:
            yield file
            if fsync:
                file.flush()
                os.fsync(descriptor)
        os.replace(temp_path, path)
    except BaseException:
        with suppress(OSError):
            os.unlink(temp_path)
        raise
