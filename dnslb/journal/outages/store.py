"""Copies the outages in closed journal files to the monthly files, and reads them from both.

A monthly file lists the journal files that it covers. Each journal file is therefore stored once,
whenever dnslb stops, and a query reads from the journal exactly what is not stored yet. The same
rule imports the journal of a release that had no monthly files. Uses blocking file I/O.
"""

import logging
import math
import threading
from collections.abc import Callable, Iterator
from functools import cache, partial
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

from dnslb.journal.files import file_number, is_closed
from dnslb.journal.outages.month_file import MonthFile
from dnslb.journal.outages.recordings import recordings_of
from dnslb.journal.reader import JournalFile, JournalListing, is_continued_by, read_listing
from dnslb.journal.summary import FileSummary, summary_of
from dnslb.model.votes.conditions import FULL_MONTHS_KEPT, Month, Recording, months_between

log = logging.getLogger(__name__)

DIRECTORY = "outages"
_MONTH_PATTERN = "[0-9][0-9][0-9][0-9]-[0-9][0-9].jsonl"
_LINE_KINDS = ("lb", "lb-gone", "event", "report", "woke")
"""What a query needs from the open file: the statuses, the stalls, and the times of the steps."""


class _Source(NamedTuple):
    """A journal file, and the next readable one."""

    file: JournalFile
    next_file: JournalFile | None

    @property
    def id(self) -> str:
        return f"{self.file.header.run} {self.file.header.wall:.3f}"

    @property
    def handover_wall(self) -> float | None:
        """The time at which the next file took over, by this file's clock; None after a gap."""
        if self.next_file is None or not is_continued_by(self.file, self.next_file):
            return None
        return self.next_file.header.wall - self.next_file.header.jumped_s

    def may_overlap(self, since_wall: float, until_wall: float) -> bool:
        return self.file.header.wall < until_wall and since_wall < (self.handover_wall or math.inf)

    def recordings(self, summary: FileSummary, running_until: float | None) -> list[Recording]:
        """Return the file's recordings. Give ``running_until`` only if it is still written."""
        until_wall = self.handover_wall or running_until or summary.last_step_wall or 0.0
        return recordings_of(self.file.header, summary, until_wall)


def _sources(listing: JournalListing) -> Iterator[_Source]:
    for file, next_file in zip_longest(listing.readable, listing.readable[1:]):
        yield _Source(file, next_file)


def _within(recordings: list[Recording], since_wall: float, until_wall: float) -> list[Recording]:
    return [
        recording.between(since_wall, until_wall)
        for recording in recordings
        if max(recording.since_wall, since_wall) < min(recording.until_wall, until_wall)
    ]


class OutageStore:
    """The monthly files of the journal in ``journal_directory``, which they are beside."""

    def __init__(self, journal_directory: Path) -> None:
        self._journal_directory = journal_directory
        self.directory = journal_directory.with_name(DIRECTORY)
        self._lock = threading.Lock()

    def read(
        self,
        listing: JournalListing,
        month: Month,
        until_wall: float,
        *,
        is_recording: bool,
        on_damage: Callable[[Path, str], None],
    ) -> list[Recording]:
        """Return a month's recordings, in the order in which they were made.

        If ``is_recording``, the newest journal file's conditions last until ``until_wall``.
        """
        until_wall = min(until_wall, month.end_wall)
        stored = MonthFile(self.directory, month)
        if stored.damage:
            on_damage(stored.path, stored.damage)
        recordings = stored.recordings
        for source in _sources(listing):
            if source.id in stored.sources or not source.may_overlap(month.start_wall, until_wall):
                continue
            path = source.file.path
            try:
                summary = summary_of(path, _LINE_KINDS)
            except OSError as error:
                on_damage(path, error.strerror or str(error))
                continue
            if summary.damage:
                on_damage(path, summary.damage)
            is_open = is_recording and source.next_file is None and not is_closed(path)
            from_journal = source.recordings(summary, until_wall if is_open else None)
            recordings += _within(from_journal, month.start_wall, until_wall)
        return recordings

    def store_closed_files(self, last_path: Path | None = None) -> None:
        """Store the closed journal files that are not stored yet, up to ``last_path`` if given.

        Safe to call from several threads. Errors are logged, because the journal must go on.
        """
        try:
            with self._lock:
                self._store_files(last_path)
        except OSError as error:
            log.warning(
                "cannot save the outage history in %s, so dnslbctl report will have no data for "
                "journal files that expire meanwhile: %s",
                self.directory,
                error.strerror or error,
            )
        except Exception:
            log.exception("saving the outage history failed because of a bug in dnslb")

    def _store_files(self, last_path: Path | None) -> None:
        month_file = cache(partial(MonthFile, self.directory))
        for source in _sources(read_listing(self._journal_directory)):
            path = source.file.path
            # Until the next file has its header, it is not known when this one ends.
            is_due = (
                file_number(path) <= file_number(last_path)
                if last_path
                else source.next_file is not None
            )
            if not (is_closed(path) and is_due):
                break
            first_month = Month.at(round(source.file.header.wall, 3))
            if source.id in month_file(first_month).sources:
                continue
            try:
                recordings = source.recordings(summary_of(path), None)
            except OSError:
                continue  # Queries report an unreadable file, and the later ones are still needed.
            if not recordings:
                continue
            self.directory.mkdir(mode=0o700, exist_ok=True)
            months = [*months_between(first_month.start_wall, recordings[-1].until_wall)]
            # The first month comes last, because the test above takes it for all of them.
            for month in reversed(months):
                parts = _within(recordings, month.start_wall, month.end_wall)
                if parts and source.id not in month_file(month).sources:
                    month_file(month).append(source.id, parts)
            self._delete_expired(month_file(months[-1]).path)

    def _delete_expired(self, current_path: Path) -> None:
        """Delete the oldest files by their count, so that a clock that is years ahead costs one."""
        earlier = sorted(
            path for path in self.directory.glob(_MONTH_PATTERN) if path < current_path
        )
        for path in earlier[:-FULL_MONTHS_KEPT]:
            path.unlink()
