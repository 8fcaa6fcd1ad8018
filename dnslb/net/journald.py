"""Lines for systemd's journal: each begins with its level (sd-daemon(3)).

They have no time, since the journal adds its own."""

from __future__ import annotations

import logging
import os
from typing import TextIO

_ERROR = 3
_LEVELS = ((logging.CRITICAL, 2), (logging.ERROR, _ERROR), (logging.WARNING, 4), (logging.INFO, 6))


def is_journal(stream: TextIO) -> bool:
    """Whether the journal reads what is written there (JOURNAL_STREAM in systemd.exec(5))."""
    told = os.environ.get("JOURNAL_STREAM")
    if not told:
        return False
    try:
        found = os.fstat(stream.fileno())
    except (OSError, ValueError):
        return False
    return told == f"{found.st_dev}:{found.st_ino}"


def print_error(text: str, stream: TextIO) -> None:
    """Prints why a program ends, or what it does not like; in the journal as an error."""
    print(_marked(text, _ERROR) if is_journal(stream) else text, file=stream)


class JournalFormatter(logging.Formatter):
    """``lines`` formats the records, without their time."""

    def __init__(self, lines: logging.Formatter) -> None:
        super().__init__()
        self._lines = lines

    def format(self, record: logging.LogRecord) -> str:
        found = (priority for level, priority in _LEVELS if record.levelno >= level)
        return _marked(self._lines.format(record), next(found, 7))


def _marked(text: str, priority: int) -> str:
    return "\n".join(f"<{priority}>{line}" for line in text.splitlines())
