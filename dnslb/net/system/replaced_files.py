"""Helps to follow files with credentials, which may be replaced while dnslb runs."""

import logging
from collections.abc import Iterable
from pathlib import Path

log = logging.getLogger(__name__)

type FileSignature = tuple[int, int, int] | None
"""Changes when a file is replaced, written to or given other permissions; None if it is missing."""


def file_signature(path: Path | None) -> FileSignature:
    """Return a file's current signature. This call blocks."""
    if path is None:
        return None
    try:
        file_stat = path.stat()
    except OSError:
        return None
    return file_stat.st_ctime_ns, file_stat.st_size, file_stat.st_ino


def file_signatures(paths: Iterable[Path]) -> dict[Path, FileSignature]:
    return {path: file_signature(path) for path in paths}


class ReplacementWarning:
    """Logs that replaced credentials are unusable, once for each reason until they are usable."""

    def __init__(self) -> None:
        self._reason = ""

    def report(self, reason: str) -> None:
        """Log ``reason``, which must name the file and quote none of it."""
        if reason != self._reason:
            self._reason = reason
            log.warning("keeping the previous credentials: %s", reason)

    def clear(self) -> None:
        self._reason = ""
