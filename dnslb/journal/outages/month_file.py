"""Reads and extends the file with one month's recordings, such as ``outages/2027-01.jsonl``.

Each line is a recording from one journal file. A line that continues the previous one omits the
names and servers whose condition is unchanged, so a quiet month is little more than a list of the
names. The file is replaced atomically, so a crash leaves all of a journal file's lines or none.
Uses blocking file I/O, and disk errors raise `OSError`.
"""

import errno
from collections.abc import Iterable
from pathlib import Path

import msgspec
from msgspec import structs

from dnslb.model.votes.conditions import (
    ConditionChange,
    Month,
    Recording,
    changes_at,
    last_readings,
)
from dnslb.net.system.atomic_files import replace_file
from dnslb.net.system.file_io_timeouts import sync_directory

BYTES_MAX = 32_000_000
"""Keeps a crash loop from filling the disk, since each start lists all names again."""


class _Line(msgspec.Struct, omit_defaults=True):
    source: str
    """Identifies the journal file."""
    recording: Recording
    continues: bool = False
    """Whether the recording starts with the conditions with which the previous line ends."""


_decoder = msgspec.json.Decoder(_Line)


class MonthFile:
    """The content of one month's file, as read when the object is created."""

    def __init__(self, directory: Path, month: Month) -> None:
        self.path = directory / f"{month.year:04}-{month.number:02}.jsonl"
        self._month = month
        self.recordings: list[Recording] = []
        # The journal files that need not be stored again.
        self.sources: set[str] = set()
        # Why the first skipped line was skipped; "" if the file is intact.
        self.damage = ""
        # The recording that a further line may continue.
        self._last: Recording | None = None
        try:
            self._data = self.path.read_bytes()
        except FileNotFoundError:
            self._data = b""
        for number, raw_line in enumerate(self._data.splitlines(), 1):
            try:
                self._add_line(_decoder.decode(raw_line))
            except (msgspec.MsgspecError, ValueError, RecursionError) as error:
                self.damage = self.damage or f"line {number}: {error}"
                self._last = None

    def _add_line(self, line: _Line) -> None:
        """Raise `ValueError` if the line does not fit the month or the line before it."""
        new = line.recording
        if not self._month.start_wall <= new.since_wall <= new.until_wall <= self._month.end_wall:
            raise ValueError("its times are out of range")
        if not line.continues:
            self._last = structs.replace(new, names=[*new.names], servers=[*new.servers])
            self.recordings.append(self._last)
        elif (last := self._continued_by(new)) is None:
            raise ValueError("the line before it is missing")
        else:
            last.until_wall = new.until_wall
            last.names += new.names
            last.servers += new.servers
        self.sources.add(line.source)

    def _continued_by(self, new: Recording) -> Recording | None:
        last = self._last
        if last is None or new.jumped_s or (last.run, last.until_wall) != (new.run, new.since_wall):
            return None
        return last

    def append(self, source: str, recordings: Iterable[Recording]) -> None:
        """Store a journal file's recordings. After an error, this object must not be used again."""
        lines = [self._data.removesuffix(b"\n")] if self._data else []
        for recording in recordings:
            line = self._to_line(source, recording)
            self._add_line(line)
            lines.append(msgspec.json.encode(line))
        self._data = b"\n".join([*lines, b""])
        if len(self._data) > BYTES_MAX:
            message = f"the month's file would exceed its limit of {BYTES_MAX // 1_000_000} MB"
            raise OSError(errno.EFBIG, message, str(self.path))
        with replace_file(self.path) as file:
            file.write(self._data)
        sync_directory(self.path.parent)

    def _to_line(self, source: str, new: Recording) -> _Line:
        if (last := self._continued_by(new)) is None:
            return _Line(source, new)
        names = _without_unchanged(last.names, new.names, new.since_wall)
        servers = _without_unchanged(last.servers, new.servers, new.since_wall)
        return _Line(source, structs.replace(new, names=names, servers=servers), continues=True)


def _without_unchanged(
    earlier: list[ConditionChange], changes: list[ConditionChange], since_wall: float
) -> list[ConditionChange]:
    """Return ``changes``, with the conditions at ``since_wall`` relative to ``earlier``."""
    old = last_readings(earlier)
    new = last_readings(change for change in changes if change.wall <= since_wall)
    changed = ((key, new.get(key)) for key in old | new if old.get(key) != new.get(key))
    later = (change for change in changes if change.wall > since_wall)
    return [*changes_at(since_wall, changed), *later]
