"""Finds journal files by time and reads their lines. Uses blocking file I/O."""

import logging
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import msgspec

from dnslb.errors import HistoryUnavailable
from dnslb.journal.codec.line_format import (
    AnyLine,
    CorruptionMarker,
    CorruptLine,
    DnsChangeLine,
    HeaderLine,
    InputLine,
    LoadBalancerLine,
    LoadBalancerRemovedLine,
    LogEntryLine,
    UnreadableLine,
    from_bytes,
)
from dnslb.journal.files import file_number, is_closed, list_journal_files, read_raw_lines
from dnslb.net.system.path_checks import exists

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.journal.reading")


_PREFIX = b'{"is":"'
_PER_NAME_PREFIXES = (_PREFIX + b'lb"', _PREFIX + b'change"')
_LINE_END = b"}\n"
_syntax_checker = msgspec.json.Decoder(msgspec.Raw)
_WALL_MAX = 2.0**37
"""The limit of a valid time, in the year 6325; RFC 3339 has four digits for the year."""

type OnSkip = Callable[[str], None]
"""Receives the reason why a line was skipped."""


class JournalFile(NamedTuple):
    """A journal file and its header line."""

    path: Path
    header: HeaderLine
    is_next_unreadable: bool = False
    """Whether the file that follows this one is unreadable."""


def is_continued_by(previous: JournalFile, file: JournalFile) -> bool:
    """Return whether one process wrote both files, and nothing is missing between them."""
    is_next = file_number(file.path) == file_number(previous.path) + 1
    return is_next and file.header.run == previous.header.run and not file.header.gap


class JournalListing(NamedTuple):
    """The files of a journal at one moment."""

    readable: list[JournalFile]
    """Those with a readable header, oldest first."""
    errors_by_path: dict[Path, Exception]
    """Why the others cannot be read. Of consecutive missing files, only the first is listed."""

    def files_since(
        self,
        since_wall: float,
        on_unreadable: Callable[[Path, str], None] = lambda path, reason: None,
    ) -> list[JournalFile]:
        """Return the file that was being written at time ``since_wall``, and all later files.

        Unreadable and missing files are passed to ``on_unreadable`` instead, with the reason.
        Raises `OSError` if that leaves no file because none can be opened.
        """
        earlier_count = sum(file.header.wall <= since_wall for file in self.readable)
        files = self.readable[max(earlier_count - 1, 0) :]
        for path, error in self.errors_by_path.items():
            if isinstance(error, OSError) and not files:
                raise error
            if not earlier_count or path > files[0].path:
                on_unreadable(path, getattr(error, "strerror", None) or str(error))
        return files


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
    return read_listing(directory).files_since(-math.inf)


def read_listing(directory: Path) -> JournalListing:
    """List the journal's files, and read the header of each."""
    files: list[JournalFile] = []
    errors_by_path: dict[Path, Exception] = {}

    def note_error(path: Path, error: Exception) -> None:
        errors_by_path[path] = error
        if files:
            files[-1] = files[-1]._replace(is_next_unreadable=True)

    next_number = math.inf
    paths = list_journal_files(directory)
    for path in paths:
        # dnslb deletes only the oldest files, so a hole in the numbers is a lost file.
        if file_number(path) > next_number:
            missing_path = directory / f"{next_number:08}.jsonl.gz"
            note_error(missing_path, UnreadableLine("the file is missing"))
        next_number = file_number(path) + 1
        try:
            if (header := _read_header(path)) is not None:
                files.append(JournalFile(path, header))
        except (UnreadableLine, OSError) as error:
            note_error(path, error)
    # dnslb closes a file only after it has created the next one.
    if paths and is_closed(paths[-1]):
        note_error(directory / f"{next_number:08}.jsonl", UnreadableLine("the file is missing"))
    return JournalListing(files, errors_by_path)


def _read_header(path: Path) -> HeaderLine | None:
    """Return a file's header; None if it has expired, or is not written yet.

    Raises `UnreadableLine`.
    """
    first_line = next(read_raw_lines(path, include_partial=is_closed(path)), None)
    if first_line is None:
        if is_closed(path) and exists(path):
            raise UnreadableLine("the file is empty")
        return None
    if not isinstance(header := _decode(first_line), HeaderLine):
        raise UnreadableLine("the header line is missing")
    return header


def log_skipped_line(reason: str) -> None:
    log.debug("skipping a journal line: %s", reason)


def read_lines(
    path: Path,
    line_kinds: tuple[str, ...] = (),
    *,
    name: str = "",
    include_last_step: bool = False,
    on_skip: OnSkip = log_skipped_line,
) -> Iterator[AnyLine]:
    """Yield the decoded lines of a file, ending with `CorruptionMarker` at a corrupt one.

    This is for readers that rebuild the controller's state, where each line depends on earlier
    ones. ``line_kinds`` and ``name`` select lines; see `_line_filter`. With ``include_last_step``,
    the file's last event is also yielded, whatever its kind, so that the caller learns when the
    file ends.
    """
    is_wanted = _line_filter(line_kinds, name)
    last_step_line = b""
    corruption = None
    try:
        for raw_line in read_raw_lines(path):
            if include_last_step and raw_line.find(b',"at":[', 0, 30) > 0:
                last_step_line = b"" if is_wanted(raw_line) else raw_line
            if is_wanted(raw_line):
                yield from _decode_if_supported(raw_line, on_skip)
    except CorruptLine as error:
        log.warning("%s is corrupt; skipping the rest of the file: %s", path, error)
        corruption = CorruptionMarker(str(error))
    if last_step_line:
        try:
            yield _decode(last_step_line)
        except UnreadableLine as error:
            on_skip(str(error))
    if corruption is not None:
        yield corruption


def read_intact_lines(
    path: Path, on_skip: OnSkip, line_kinds: tuple[str, ...] = (), name: str = ""
) -> Iterator[AnyLine]:
    """Yield the decoded lines of a file, and continue after a damaged one.

    `CorruptionMarker` replaces a skipped line that may have held a load balancer's status.
    """
    raw_lines = read_raw_lines(path, include_partial=is_closed(path))
    try:
        for raw_line in filter(_line_filter(line_kinds, name), raw_lines):
            try:
                yield _decode(raw_line)
            except UnreadableLine as error:
                on_skip(str(error))
                if isinstance(error, CorruptLine) or _PREFIX + b"lb" in raw_line:
                    yield CorruptionMarker(str(error))
    except CorruptLine as error:
        on_skip(str(error))
        yield CorruptionMarker(str(error))


def _line_filter(line_kinds: tuple[str, ...], name: str) -> Callable[[bytes], bool]:
    """Return a test for the lines that are of these kinds, or too damaged to tell.

    With a DNS ``name``, it rejects the status and change lines that do not mention that name.
    """
    prefixes = tuple(_PREFIX + f'{kind}"'.encode() for kind in line_kinds) or (b"",)
    name_text = name.encode()

    def is_wanted(raw_line: bytes) -> bool:
        is_about_others = raw_line.startswith(_PER_NAME_PREFIXES) and name_text not in raw_line
        return (raw_line.startswith(prefixes) and not is_about_others) or not _is_whole(raw_line)

    return is_wanted


def _is_whole(raw_line: bytes) -> bool:
    """Return whether a line has a kind and is valid JSON. That is much cheaper than decoding."""
    try:
        _syntax_checker.decode(raw_line)
    except msgspec.MsgspecError, RecursionError:
        return False
    return raw_line.startswith(_PREFIX) and raw_line.endswith(_LINE_END)


def _decode_if_supported(raw_line: bytes, on_skip: OnSkip) -> Iterator[AnyLine]:
    """Yield the decoded line, unless its content is invalid or too new. Raises `CorruptLine`."""
    try:
        yield _decode(raw_line)
    except CorruptLine:
        raise
    except UnreadableLine as error:
        on_skip(str(error))


def _decode(raw_line: bytes) -> AnyLine:
    """Decode a line and check its times. Raises `UnreadableLine`."""
    line = from_bytes(raw_line)
    for seconds in _times_in(line):
        if seconds is not None and not 0 <= seconds < _WALL_MAX:
            raise UnreadableLine("invalid journal line: a time is out of range")
    return line


def _times_in(line: AnyLine) -> tuple[float | None, ...]:
    match line:
        case InputLine():
            return (line.at.wall,)
        case LogEntryLine() | LoadBalancerRemovedLine():
            return (line.wall,)
        case LoadBalancerLine():
            return line.wall, *(abs(endpoint.since_wall) for endpoint in line.endpoints)
        case DnsChangeLine(change=change):
            progress = change.created_wall, change.applied_wall, change.published_wall
            return *progress, change.not_before_wall, change.ttl_before
        case HeaderLine():
            return line.wall, abs(line.jumped_s)
        case _:
            return ()
