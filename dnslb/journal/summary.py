"""Summarizes a journal file, so that a query over many days need not read the file itself.

A summary depends only on its own file. That of a closed file is saved beside it, and is rebuilt if
it is missing, damaged, in another format, or older than the file. Uses blocking file I/O.
"""

import logging
import os
import zlib
from collections.abc import Collection
from contextlib import suppress
from operator import itemgetter
from pathlib import Path
from typing import Any

import msgspec

from dnslb.decide.events_and_actions import LoopStalled
from dnslb.journal.codec.input_codec import EventDecoder
from dnslb.journal.codec.line_format import GenericEventLine, InputLine, LogEntryLine
from dnslb.journal.condition_collector import AddressNote, ConditionCollector, NameChange
from dnslb.journal.dns_changes import ChangeCollector
from dnslb.journal.files import is_closed, summary_path
from dnslb.journal.health_timeline import HealthChange, HealthChangeCollector
from dnslb.journal.reader import OnSkip, read_intact_lines
from dnslb.model.dns.records import Plan
from dnslb.model.views.status import ChangeView, LogEntry
from dnslb.model.votes.availability import Withdrawal

log = logging.getLogger(__name__)

FORMAT_VERSION = 8
"""Increase this whenever a summary of the same file would differ."""
_PAUSE_S_MIN = 5.0
"""A process that stands still for this long, as in a paused VM, has no data for that time."""

type _EventRow = tuple[int, float, str, dict[str, Any]]
"""A log entry's position in the file, time, message and fields."""


class FileSummary(msgspec.Struct):
    """The data that history queries need from one journal file."""

    last_step_wall: float | None
    """When the controller handled the file's last event, if it has any."""
    health_changes: list[HealthChange]
    withdrawals: list[Withdrawal]
    unconfirmed_writes: list[ChangeView]
    """The writes whose outcome only a later file can show."""
    events_by_kind: dict[str, bytes]
    """Compressed lists of `_EventRow`, so that a query decodes only the kinds that it needs."""
    damage: str
    """Why the first skipped line was skipped; "" if the file is intact."""
    name_changes: list[NameChange]
    address_notes: list[AddressNote]
    pauses: list[tuple[float, float]]
    """The start and end of each period in which the process stood still."""

    def events(self, kinds: Collection[str] = ()) -> list[LogEntry]:
        """Return the log entries of these kinds, or of all, in the order of the file."""
        entries = [
            (position, LogEntry(wall, kind, message, fields))
            for kind, data in self.events_by_kind.items()
            if not kinds or kind in kinds
            for position, wall, message, fields in _events_decoder.decode(zlib.decompress(data))
        ]
        return [entry for _, entry in sorted(entries, key=itemgetter(0))]


_events_decoder = msgspec.json.Decoder(list[_EventRow])
_summary_decoder = msgspec.json.Decoder(FileSummary)


def summary_of(path: Path, line_kinds: tuple[str, ...] = (), name: str = "") -> FileSummary:
    """Return a file's summary, and save it if the file is closed. Raises `OSError`.

    The open file is read again for each query, so its summary covers only the ``line_kinds`` and
    the DNS ``name`` that the caller needs, if they are given.
    """
    if not is_closed(path):
        return _summarize(path, line_kinds, name)
    stamp = _stamp(path)
    with suppress(OSError, zlib.error, msgspec.MsgspecError):
        data = summary_path(path).read_bytes()
        if data.startswith(stamp):
            return _summary_decoder.decode(zlib.decompress(data[len(stamp) :]))
    summary = _summarize(path)
    _save(summary_path(path), stamp + zlib.compress(msgspec.json.encode(summary)))
    return summary


def needs_summary(path: Path) -> bool:
    """Return whether a file is closed and has no current summary."""
    try:
        stamp = _stamp(path)
        with summary_path(path).open("rb") as file:
            return file.read(len(stamp)) != stamp
    except OSError:
        return is_closed(path)


def _stamp(path: Path) -> bytes:
    """Return the first line of a summary, which ties it to one version of its file."""
    stat = path.stat()
    return b"dnslb summary %d of %d bytes at %d\n" % (
        FORMAT_VERSION,
        stat.st_size,
        stat.st_mtime_ns,
    )


def _save(path: Path, data: bytes) -> None:
    """Write a summary in place; zlib's checksum exposes an incomplete one to its reader."""
    try:
        with open(path, "wb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(data)
    except OSError as error:
        log.warning("cannot write %s, so history queries are slower: %s", path, error.strerror)


def _summarize(path: Path, line_kinds: tuple[str, ...] = (), name: str = "") -> FileSummary:
    damage = ""

    def on_skip(reason: str) -> None:
        nonlocal damage
        damage = damage or reason

    health = HealthChangeCollector(on_skip)
    changes = ChangeCollector(infers_peer_changes=False)
    conditions = ConditionCollector()
    pauses: list[tuple[float, float]] = []
    rows_by_kind: dict[str, list[_EventRow]] = {}
    last_step_wall = None
    for position, line in enumerate(read_intact_lines(path, on_skip, line_kinds, name)):
        if isinstance(line, InputLine):
            last_step_wall = line.at.wall
            if pause := _find_pause(line, on_skip):
                pauses.append(pause)
                health.add_pause(*pause)
        elif isinstance(line, LogEntryLine):
            row = (position, line.wall, line.message, line.fields)
            rows_by_kind.setdefault(line.kind, []).append(row)
        else:
            health.add_line(line, last_step_wall or 0.0)
            conditions.add_line(line, last_step_wall or 0.0)
        changes.add_line(line, on_skip)
    return FileSummary(
        last_step_wall,
        health.changes,
        changes.withdrawals,
        changes.unconfirmed_writes,
        {kind: zlib.compress(msgspec.json.encode(rows)) for kind, rows in rows_by_kind.items()},
        damage,
        conditions.changes,
        conditions.notes,
        pauses,
    )


def _find_pause(line: InputLine, on_skip: OnSkip) -> tuple[float, float] | None:
    """Return the start and end of the long stall that a line reports, if any."""
    if not (isinstance(line, GenericEventLine) and line.name == "stalled"):
        return None
    event = EventDecoder(lambda zone, plan_id: Plan(zone, (), 0)).try_decode(line, on_skip)
    if not isinstance(event, LoopStalled) or event.stalled_s < _PAUSE_S_MIN:
        return None
    end_wall = line.at.wall - max(line.at.mono - event.ended_mono, 0.0)
    return round(end_wall - event.stalled_s, 3), round(end_wall, 3)
