"""Formats log output for journald, with a priority prefix on each line (sd-daemon(3)).

Lines have no timestamp, because journald adds its own.
"""

import logging
import os
from typing import TextIO

_ERROR = 3
_LEVELS = ((logging.CRITICAL, 2), (logging.ERROR, _ERROR), (logging.WARNING, 4), (logging.INFO, 6))


def is_journald_stream(stream: TextIO) -> bool:
    """Return whether the stream is connected to journald (JOURNAL_STREAM in systemd.exec(5))."""
    journal_stream = os.environ.get("JOURNAL_STREAM")
    if not journal_stream:
        return False
    try:
        stream_stat = os.fstat(stream.fileno())
    except OSError, ValueError:
        return False
    return journal_stream == f"{stream_stat.st_dev}:{stream_stat.st_ino}"


def print_error(text: str, stream: TextIO) -> None:
    """Print an error message, with error priority if the stream is connected to journald."""
    print(_with_priority(text, _ERROR) if is_journald_stream(stream) else text, file=stream)


class JournaldFormatter(logging.Formatter):
    """Adds journald priorities to the output of ``base_formatter``, which has no timestamps."""

    def __init__(self, base_formatter: logging.Formatter) -> None:
        super().__init__()
        self._base_formatter = base_formatter

    def format(self, record: logging.LogRecord) -> str:
        priorities = (priority for level, priority in _LEVELS if record.levelno >= level)
        return _with_priority(self._base_formatter.format(record), next(priorities, 7))


def _with_priority(text: str, priority: int) -> str:
    return "\n".join(f"<{priority}>{line}" for line in text.splitlines())
