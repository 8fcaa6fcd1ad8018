"""Queries the journal for past status, events and DNS changes. Uses blocking file I/O.

A query for a time that the journal does not cover raises `HistoryUnavailable`; it never returns
data from an earlier or later time instead. Damaged lines and files are skipped, and listed in
`JournalArchive.damage`.
"""

import math
from collections.abc import Callable, Collection, Iterator
from functools import cache, partial
from itertools import pairwise
from pathlib import Path

from dnslb.api.codec import to_time
from dnslb.errors import HistoryUnavailable
from dnslb.journal.codec.line_format import (
    CorruptionMarker,
    InputLine,
    LoadBalancerLine,
    LogEntryLine,
    StoredStateLine,
)
from dnslb.journal.dns_changes import CHANGE_LINE_KINDS, ChangeCollector
from dnslb.journal.health_timeline import HEALTH_LINE_KINDS, TimelineBuilder
from dnslb.journal.outages.store import OutageStore
from dnslb.journal.reader import (
    JournalFile,
    JournalListing,
    is_continued_by,
    read_intact_lines,
    read_lines,
    read_listing,
)
from dnslb.journal.reconstruct import ReconstructedState
from dnslb.journal.summary import FileSummary, summary_of
from dnslb.model.current_time import Now
from dnslb.model.names import plain_name
from dnslb.model.views.status import ChangeView, ControllerStatus, LogEntry
from dnslb.model.votes.availability import HealthHistory, Withdrawal
from dnslb.model.votes.conditions import Month, Recording

_RUNNING_GRACE_S = 1.0
"""dnslb is assumed to have been running for this many seconds after a process's last
journal entry.
"""
_LATE_LINE_S_MAX = 60.0
"""How much older than its file's header a line can be, because it was queued during a rotation."""


class JournalArchive:
    """Queries on the journal in one directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        # The time since which the journal could not be written, or None if it is up to date.
        self.unwritable_since_wall: float | None = None
        # The files in which this object's queries skipped something, each with the first reason.
        self.damage: dict[str, str] = {}
        self._read_listing: Callable[[], JournalListing] = partial(read_listing, directory)

    def for_query(self) -> JournalArchive:
        """Return an archive of the same journal, whose `damage` starts empty.

        It lists the files only once, so it must not be kept for a later query.
        """
        archive = JournalArchive(self.directory)
        archive._read_listing = cache(archive._read_listing)
        archive.unwritable_since_wall = self.unwritable_since_wall
        return archive

    def status_at(self, wall: float, name: str = "") -> tuple[ControllerStatus, Now]:
        """Return the status at a past time, and that time on all clocks.

        With a DNS ``name``, only its load balancers and changes are complete. Raises
        `HistoryUnavailable`.
        """
        return self.state_at(wall, name).status(wall)

    def state_at(self, wall: float, name: str = "") -> ReconstructedState:
        """Reconstruct the controller's state at a past time. Raises `HistoryUnavailable`."""
        since_wall = self.unwritable_since_wall
        if since_wall is not None and wall > since_wall:
            raise HistoryUnavailable(
                f"no history is available after {to_time(since_wall)}, because journal writes "
                "have been failing since then"
            )
        files = self._all_files()
        earlier_files = [file for file in files if file.header.wall <= wall]
        if not earlier_files:
            coverage = f"it begins at {to_time(files[0].header.wall)}" if files else "it is empty"
            raise HistoryUnavailable(f"the journal does not go back to {to_time(wall)}: {coverage}")
        path = earlier_files[-1].path
        on_skip = partial(self._note_damage, path)
        state = ReconstructedState(on_skip)
        for line in read_lines(path, name=name, on_skip=on_skip):
            if isinstance(line, InputLine) and line.at.wall > wall:
                break
            if isinstance(line, CorruptionMarker) and wall > state.now.wall:
                ts = to_time(state.now.wall or earlier_files[-1].header.wall)
                raise HistoryUnavailable(
                    f"the journal is corrupt after {ts}, in {path}: {line.why}"
                )
            state.apply_line(line)
        else:
            if earlier_files[-1].is_next_unreadable and wall > state.now.wall + _RUNNING_GRACE_S:
                ts = to_time(state.now.wall)
                raise HistoryUnavailable(
                    f"no history is available after {ts}, because the next journal file cannot "
                    f"be read (the one after {path})"
                )
            if earlier_files[-1] is not files[-1]:
                self._require_recording_at(state, wall, files[len(earlier_files)])
        return state

    def _require_recording_at(
        self, state: ReconstructedState, at_wall: float, next_file: JournalFile
    ) -> None:
        """Raise `HistoryUnavailable` if nothing was being recorded at time ``at_wall``.

        That is the case if ``at_wall`` lies between two journal files, and dnslb was stopped or
        could not write the journal in between.
        """
        last_wall = state.now.wall
        if at_wall <= last_wall + _RUNNING_GRACE_S:
            return
        if next_file.header.gap:
            raise HistoryUnavailable(
                f"the journal could not be written from {to_time(last_wall)} until "
                f"{to_time(next_file.header.wall)}"
            )
        if next_file.header.run != state.run:
            raise HistoryUnavailable(
                f"the journal has no data for {to_time(at_wall)}: dnslb last wrote to it at "
                f"{to_time(last_wall)} and restarted at {to_time(next_file.header.wall)}"
            )

    def earliest_complete_time(self) -> float:
        """Return the earliest time from which a simulation can start.

        That is when the configuration and the DNS records of all names are first known. Raises
        `HistoryUnavailable` if there is no such time.
        """
        state = ReconstructedState()
        lbs = set[str]()
        cache_key = (state.settings, state.stored_state)
        names = state.settings.by_name.keys()
        for file in self._all_files():
            for line in read_lines(file.path):
                state.apply_line(line)
                if isinstance(line, LoadBalancerLine) and state.published_ips(line) is not None:
                    lbs.add(line.name)
                if cache_key[0] is not state.settings or cache_key[1] is not state.stored_state:
                    cache_key = (state.settings, state.stored_state)
                    names = state.expanded_settings.by_name.keys()
                if names and len(lbs) >= len(names) and names <= lbs and not state.is_in_snapshot:
                    return state.now.wall
        raise HistoryUnavailable(
            "there is nothing to replay yet, because the journal has not recorded the DNS "
            "records of all names"
        )

    def oldest_time(self) -> float:
        """Return the time at which the journal starts, or infinity if there is no journal."""
        return min((file.header.wall for file in self._all_files()), default=math.inf)

    def managed_zones(self) -> set[str]:
        """Return the zones that have had a load balancer at any time that the journal covers."""
        zones: set[str] = set()
        for file in self._all_files():
            state = ReconstructedState()
            for line in read_lines(file.path, ("lb", "state")):
                if isinstance(line, LoadBalancerLine) and line.zone is not None:
                    zones.add(line.zone)
                elif isinstance(line, StoredStateLine):
                    # Only the leader looks up zones, so a follower knows them only from here.
                    state.apply_line(line)
                    rrsets = state.stored_state.owned.values()
                    zones.update(rrset.zone for rrset in rrsets)
        return zones

    def health(
        self,
        since_wall: float,
        name: str = "",
        *,
        with_withdrawals: bool = True,
        ended: bool = False,
    ) -> HealthHistory:
        """Return the health timelines, drains and withdrawals since ``since_wall``.

        A DNS ``name`` selects its load balancers. Set ``ended`` if dnslb is not running, so that
        the last known states are not extended to the present. Without withdrawals, the open
        file's DNS changes and log entries are not decoded, which are most of its lines.
        """

        def is_selected(lb: str) -> bool:
            # A health change without a load balancer marks a gap, which concerns all of them.
            return not name or plain_name(lb) in (name, "")

        builder = TimelineBuilder(since_wall)
        # A set, because the snapshot at the start of a file repeats the recent changes.
        withdrawals: set[Withdrawal] = set()
        unconfirmed_writes: list[ChangeView] = []
        previous: JournalFile | None = None
        line_kinds = () if with_withdrawals else HEALTH_LINE_KINDS
        for file, summary in self._summaries(self._files(since_wall), line_kinds, name):
            if previous is None or not is_continued_by(previous, file):
                builder.close_timelines()
            if file.header.jumped_s:
                builder.shift(file.header.jumped_s)
            changes = (change for change in summary.health_changes if is_selected(change.lb))
            builder.add_file(changes, summary.last_step_wall)
            previous = file
            if not with_withdrawals:
                continue
            withdrawals.update(summary.withdrawals)
            if unconfirmed_writes and file.header.first:
                collector = self._follow_writes(unconfirmed_writes, file)
                withdrawals.update(collector.withdrawals)
                unconfirmed_writes = collector.unconfirmed_writes
            else:
                unconfirmed_writes = [
                    w for w in summary.unconfirmed_writes if is_selected(w.key.name)
                ]
        is_end_missing = previous is not None and previous.is_next_unreadable
        if ended or is_end_missing or self.unwritable_since_wall is not None:
            builder.close_timelines()
        in_period = sorted(w for w in withdrawals if w.wall >= since_wall and is_selected(w.lb))
        return HealthHistory(
            builder.timelines_by_lb, builder.drains, in_period, builder.ipv4_timelines
        )

    def recordings(self, month: Month, until_wall: float) -> list[Recording]:
        """Return a month's conditions of names and servers, even if the journal has expired.

        The present conditions last until ``until_wall``, which must not be in the future.
        """
        listing = self._read_listing()
        # Report the unreadable files, which may belong to this month unless a later one starts it.
        if any(file.header.wall < month.end_wall for file in listing.readable):
            listing.files_since(month.start_wall, self._note_damage)
        return OutageStore(self.directory).read(
            listing,
            month,
            until_wall,
            is_recording=self.unwritable_since_wall is None,
            on_damage=self._note_damage,
        )

    def _follow_writes(self, writes: list[ChangeView], file: JournalFile) -> ChangeCollector:
        """Find the outcome of a killed process's writes in the first file of the next process."""
        collector = ChangeCollector(writes, infers_peer_changes=False)
        self._collect_changes(collector, file)
        return collector

    def term_at(self, wall: float) -> int | None:
        """Return the term of the last leader election that dnslb had logged by time ``wall``.

        Returns None if the process that was running at that time had not logged any election yet.
        """
        files = [file for file in self._all_files() if file.header.wall <= wall]
        for file in reversed(files):
            terms = [
                line.fields.get("term")
                for line in read_lines(file.path, ("log",))
                if isinstance(line, LogEntryLine) and line.kind == "election" and line.wall <= wall
            ]
            if terms and isinstance(terms[-1], int):
                return terms[-1]
            if file.header.first:
                break
        return None

    def runs(self, since_wall: float) -> list[tuple[float, float | None]]:
        """Return the start and end time of each run of dnslb, oldest first.

        The last run's end is None.
        """
        files = self._files(since_wall)
        runs: list[tuple[float, float | None]] = []
        start_wall = files[0].header.wall if files else 0.0
        for file, next_file in pairwise(files):
            if file.header.run != next_file.header.run:
                for _, summary in self._summaries([file]):
                    runs.append((start_wall, summary.last_step_wall or start_wall))
                start_wall = next_file.header.wall
        return [*runs, (start_wall, None)] if files else []

    def events(
        self, since_wall: float, until_wall: float = math.inf, kinds: Collection[str] = ()
    ) -> Iterator[LogEntry]:
        """Yield a period's event log entries of these kinds, or of all, oldest first."""
        for _, summary in self._summaries(self._files(since_wall, until_wall), ("log",)):
            for entry in summary.events(kinds):
                if since_wall <= entry.at_wall <= until_wall:
                    yield entry

    def changes(
        self, since_wall: float, until_wall: float = math.inf, count_max: int | None = None
    ) -> list[ChangeView]:
        """Return the DNS changes that were in progress within a period, newest first.

        Each change appears once, in its latest state. With ``count_max``, only that many of the
        newest applied changes are returned, and older files are read only as far as needed.
        """
        files = self._files(since_wall, until_wall)
        if count_max is None:
            return self._changes_in(files, since_wall, until_wall)
        file_count = 2
        while True:
            changes = self._changes_in(files[-file_count:], since_wall, until_wall)
            applied_changes = [change for change in changes if change.applied_wall is not None]
            if len(applied_changes) >= count_max or file_count >= len(files):
                return applied_changes[:count_max]
            file_count *= 4

    def _changes_in(
        self, files: list[JournalFile], since_wall: float, until_wall: float
    ) -> list[ChangeView]:
        collector = ChangeCollector()
        for file in files:
            self._collect_changes(collector, file)
        changes = collector.list_changes
        return [c for c in changes if c.ended_wall >= since_wall and c.created_wall <= until_wall]

    def _collect_changes(self, collector: ChangeCollector, file: JournalFile) -> None:
        on_skip = partial(self._note_damage, file.path)
        try:
            for line in read_intact_lines(file.path, on_skip, CHANGE_LINE_KINDS):
                collector.add_line(line, on_skip)
        except OSError as error:
            on_skip(error.strerror or str(error))

    def _all_files(self) -> list[JournalFile]:
        return self._read_listing().files_since(-math.inf)

    def _files(self, since_wall: float, until_wall: float = math.inf) -> list[JournalFile]:
        files = self._read_listing().files_since(since_wall, self._note_damage)
        return [file for file in files if file.header.wall <= until_wall + _LATE_LINE_S_MAX]

    def _summaries(
        self, files: list[JournalFile], line_kinds: tuple[str, ...] = (), name: str = ""
    ) -> Iterator[tuple[JournalFile, FileSummary]]:
        for file in files:
            try:
                summary = summary_of(file.path, line_kinds, name)
            except FileNotFoundError:
                continue  # It has expired since it was listed.
            except OSError as error:
                self._note_damage(file.path, error.strerror or str(error))
                continue
            if summary.damage:
                self._note_damage(file.path, summary.damage)
            yield file, summary

    def _note_damage(self, path: Path, reason: str) -> None:
        self.damage.setdefault(str(path), reason)
