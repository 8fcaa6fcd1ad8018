"""Tests for files that raise `OSError` if the answer is unknown, for example without permission.

`Path.exists` and its relatives return False after any error, so inaccessible state would look like
missing state.
"""

import errno
import stat
from pathlib import Path


def exists(path: Path) -> bool:
    return _file_mode(path) != 0


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_file_mode(path))


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_file_mode(path))


def _file_mode(path: Path) -> int:
    """Return the mode of the file that ``path`` leads to, or 0 if there is none."""
    try:
        return path.stat().st_mode
    except ValueError:  # The path has a null byte.
        return 0
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            raise
        return 0
