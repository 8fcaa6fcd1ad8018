"""Expands file patterns such as ``conf.d/*.toml``, for ``include`` and for targets files.

`glob` ignores every error, so an unreadable or unmounted directory would look like an empty one.

As in a shell, ``*``, ``?`` and ``[...]`` match within one path component, and never a leading dot.
That skips editors' lock and swap files, and the ``..data`` directories of a Kubernetes volume. A
pattern that ends in a wildcard also skips the copies that editors and package managers leave.
"""

import errno
import os
import re
from fnmatch import fnmatchcase
from itertools import takewhile
from pathlib import Path

from dnslb.net.system.path_checks import exists, is_dir

MATCHES_MAX = 20_000
_WILDCARD_RE = re.compile(r"[*?]|\[.+\]")
_LEFTOVER_RE = re.compile(
    r"(~|#|\.(bak|before(-\d+)?|old|orig|rej|save|sw[op]|tmp|rpm(new|orig|save)|(dpkg|ucf)-\w+))\Z"
)


def is_pattern(path: str) -> bool:
    return _WILDCARD_RE.search(path) is not None


def fixed_directory(pattern: str) -> Path:
    """Return the deepest directory of a pattern or path that has no wildcard. It must exist."""
    return Path(*takewhile(lambda part: not is_pattern(part), Path(pattern).parent.parts))


def expand_pattern(pattern: str, base: Path = Path()) -> list[str]:
    """Return the files that ``pattern`` names, sorted. Blocks.

    A relative pattern starts at ``base``. A path without wildcards is returned even if it is
    missing, as is a broken symbolic link, so that reading it fails. Raises `OSError`, with a file
    name, if a directory that must be listed is missing or unreadable.
    """
    whole_path = base / pattern
    if not is_pattern(pattern) or os.path.lexists(whole_path):
        return [str(whole_path)]
    if "**" in pattern:
        reason = "** is not supported; write * for each level of directories"
        raise OSError(errno.EINVAL, reason, str(whole_path))
    start = fixed_directory(pattern)
    parts = Path(pattern).relative_to(start).parts
    paths = [base / start]
    for index, part in enumerate(parts):
        wants_directories = index < len(parts) - 1
        entries = (entry for directory in paths for entry in _matching_entries(directory, part))
        paths = [entry for entry in entries if _may_be(entry, directory=wants_directories)]
        if len(paths) > MATCHES_MAX:
            raise OSError(errno.E2BIG, f"more than {MATCHES_MAX} files match", str(whole_path))
    return [str(path) for path in paths]


def _matching_entries(directory: Path, part: str) -> list[Path]:
    names = [name for name in sorted(os.listdir(directory)) if fnmatchcase(name, part)]
    if not part.startswith("."):
        names = [name for name in names if not name.startswith(".")]
    if part.endswith(("*", "?")):
        names = [name for name in names if not _LEFTOVER_RE.search(name)]
    return [directory / name for name in names]


def _may_be(path: Path, *, directory: bool) -> bool:
    """Return whether ``path`` has the wanted type. A broken link may have had either."""
    is_broken_link = path.is_symlink() and not exists(path)
    return is_broken_link or is_dir(path) == directory
