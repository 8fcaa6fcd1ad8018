"""Finds journal files by time and reads their lines. Uses blocking file I/O."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from dnslb.errors import HistoryUnavailable
from dnslb.journal.codec.line_format import (
    AnyLine,
    CorruptionMarker,
    CorruptLine,
    HeaderLine,
    UnreadableLine,
    from_bytes,
)
from dnslb.journal.files import list_journal_files, read_raw_lines

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.journal.reading")


_PREFIX = b'{"is":"'
_LINE_END = b"}\n"


class JournalFile(NamedTuple):
    """A journal file and its header line."""

    path: Path
    header: HeaderLine
    is_next_unreadable: bool = False
    """Whether the file that follows this one is unreadable."""


@contextmanager
def translate_read_errors() -> Iterator[None]:
    """Convert an `OSError` from reading the journal into `HistoryUnavailable`."""
    try:
        yield
    except OSError as error:
        reason = f"{error.filename}: {error.strerror}" if error.strerror else error
        raise HistoryUnavailable(f"the journal cannot be read: {reason}") from error


def readable_files(directory: Path) -> list[JournalFile]:
    """Return the journal's files, oldest first, skipping those without a readable header."""
    files: list[JournalFile] = []
    for path in list_journal_files(directory):
        try:
            first_line = next(read_raw_lines(path), None)
            header = from_bytes(first_line) if first_line else None
        except UnreadableLine:
            if files:
                files[-1] = files[-1]._replace(is_next_unreadable=True)
            continue
        if isinstance(header, HeaderLine):
            files.append(JournalFile(path, header))
    return files


def files_since(directory: Path, since_wall: float) -> list[JournalFile]:
    """Return the file that was being written at time ``since_wall``, and all later files."""
    files = readable_files(directory)
    earlier_count = sum(file.header.wall <= since_wall for file in files)
    return files[max(earlier_count - 1, 0) :]


def read_lines(
    path: Path, line_kinds: tuple[str, ...] = (), *, include_last_step: bool = False
) -> Iterator[AnyLine]:
    """Yield the decoded lines of a file, ending with `CorruptionMarker` if the rest is unreadable.

    ``line_kinds`` selects line kinds. With ``include_last_step``, the file's last event is also
    yielded, whatever its kind, so that the caller learns when the file ends.
    """
    prefixes = tuple(f'{{"is":"{kind}"'.encode() for kind in line_kinds)
    last_step_line = b""
    corruption = None
    try:
        for raw_line in read_raw_lines(path):
            is_wanted = not line_kinds or raw_line.startswith(prefixes)
            if include_last_step and raw_line.find(b',"at":[', 0, 30) > 0:
                last_step_line = b"" if is_wanted else raw_line
            if is_wanted or not raw_line.startswith(_PREFIX) or not raw_line.endswith(_LINE_END):
                yield from _decode_if_supported(raw_line)
    except CorruptLine as error:
        log.warning("%s is corrupt; skipping the rest of the file: %s", path, error)
        corruption = CorruptionMarker(str(error))
    if last_step_line:
        yield from _decode_if_supported(last_step_line)
    if corruption is not None:
        yield corruption


def _decode_if_supported(raw_line: bytes) -> Iterator[AnyLine]:
    """Yield the decoded line, or nothing if it is from a newer release. Raises `CorruptLine`."""
    try:
        yield from_bytes(raw_line)
    except CorruptLine:
        raise
    except UnreadableLine as error:
        log.debug("skipping a journal line: %s", error)
