"""Queries the journal for past status, events and DNS changes. Uses blocking file I/O.

A query for a time that the journal does not cover raises `HistoryUnavailable`; it never returns
data from an earlier or later time instead.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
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
from dnslb.journal.dns_changes import ChangeCollector
from dnslb.journal.health_timeline import TimelineReader
from dnslb.journal.reader import JournalFile, files_since, read_lines, readable_files
from dnslb.journal.reconstruct import ReconstructedState
from dnslb.model.current_time import Now
from dnslb.model.views.status import ChangeView, LogEntry, Status
from dnslb.model.votes.availability import Timelines

_RUNNING_GRACE_S = 1.0
"""dnslb is assumed to have been running for this many seconds after a process's last
journal entry.
"""


class JournalArchive:
    """Read-only queries on the journal in one directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        # The time since which the journal could not be written, or None if it is up to date.
        self.unwritable_since_wall: float | None = None

    def status_at(self, wall: float) -> tuple[Status, Now]:
        """Return the status at a past time, and that time on all clocks.

        Raises `HistoryUnavailable`.
        """
        return self.state_at(wall).status(wall)

    def state_at(self, wall: float) -> ReconstructedState:
        """Reconstruct the controller's state at a past time. Raises `HistoryUnavailable`."""
        since_wall = self.unwritable_since_wall
        if since_wall is not None and wall > since_wall:
            raise HistoryUnavailable(
                f"no history is available after {to_time(since_wall)}, because journal writes "
                "have been failing since then"
            )
        files = readable_files(self.directory)
        earlier_files = [file for file in files if file.header.wall <= wall]
        if not earlier_files:
            coverage = f"it begins at {to_time(files[0].header.wall)}" if files else "it is empty"
            raise HistoryUnavailable(f"the journal does not go back to {to_time(wall)}: {coverage}")
        state = ReconstructedState()
        for line in read_lines(earlier_files[-1].path):
            if isinstance(line, InputLine) and line.at.wall > wall:
                break
            if isinstance(line, CorruptionMarker) and wall > state.now.wall:
                ts = to_time(state.now.wall or earlier_files[-1].header.wall)
                raise HistoryUnavailable(f"the journal is corrupt after {ts}: {line.why}")
            state.apply_line(line)
        else:
            if earlier_files[-1].is_next_unreadable and wall > state.now.wall + _RUNNING_GRACE_S:
                ts = to_time(state.now.wall)
                raise HistoryUnavailable(
                    f"no history is available after {ts}, because the next journal file cannot "
                    "be read"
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
        for file in readable_files(self.directory):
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
        return min((file.header.wall for file in readable_files(self.directory)), default=math.inf)

    def managed_zones(self) -> set[str]:
        """Return the zones that have had a load balancer at any time that the journal covers."""
        zones: set[str] = set()
        for file in readable_files(self.directory):
            state = ReconstructedState()
            for line in read_lines(file.path, ("lb", "state")):
                if isinstance(line, LoadBalancerLine) and line.zone is not None:
                    zones.add(line.zone)
                elif isinstance(line, StoredStateLine):
                    # Only the leader looks up zones, so a follower knows them only from here.
                    state.apply_line(line)
                    rrsets = state.stored_state.checkpoint.owned.values()
                    zones.update(rrset.zone for rrset in rrsets)
        return zones

    def timelines(self, since_wall: float, *, ended: bool = False) -> Timelines:
        """Return the health timelines of all load balancers and endpoints since ``since_wall``.

        Set ``ended`` if dnslb is not running, so that the last known states are not extended to the
        present.
        """
        reader = TimelineReader(since_wall)
        for file in files_since(self.directory, since_wall):
            reader.add_file(file)
        if ended or self.unwritable_since_wall is not None:
            reader.close_timelines()
        return reader.timelines_by_lb

    def term_at(self, wall: float) -> int | None:
        """Return the term of the last leader election that dnslb had logged by time ``wall``.

        Returns None if the process that was running at that time had not logged any election yet.
        """
        files = [file for file in readable_files(self.directory) if file.header.wall <= wall]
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
        files = files_since(self.directory, since_wall)
        runs: list[tuple[float, float | None]] = []
        start_wall = files[0].header.wall if files else 0.0
        for file, next_file in pairwise(files):
            if file.header.run != next_file.header.run:
                step_lines = read_lines(file.path, ("began",), include_last_step=True)
                step_times = (line.at.wall for line in step_lines if isinstance(line, InputLine))
                runs.append((start_wall, max(step_times, default=start_wall)))
                start_wall = next_file.header.wall
        return [*runs, (start_wall, None)] if files else []

    def events(self, since_wall: float) -> Iterator[LogEntry]:
        """Yield the event log entries since ``since_wall``, oldest first."""
        for file in files_since(self.directory, since_wall):
            for line in read_lines(file.path, ("log",)):
                if isinstance(line, LogEntryLine) and line.wall >= since_wall:
                    yield LogEntry(line.wall, line.kind, line.message, line.fields)

    def changes(self, since_wall: float) -> list[ChangeView]:
        """Return the DNS changes that were decided or finished since ``since_wall``, newest first.

        Each change appears once, in its latest state.
        """
        collector = ChangeCollector()
        for file in files_since(self.directory, since_wall):
            collector.add_file(file)
        return [change for change in collector.list_changes if change.ended_wall >= since_wall]
