"""Reconstructs the history of DNS changes from a journal."""

from __future__ import annotations

from dataclasses import replace

from dnslb.decide.events_and_actions import Committed, StateLoaded
from dnslb.decide.status.peer_changes import changes_between
from dnslb.journal.codec.input_codec import EventReader, is_cluster_settings
from dnslb.journal.codec.line_format import (
    AnyLine,
    DnsChangeLine,
    HeaderLine,
    LogEntryLine,
    SettingsLine,
    StoredStateLine,
)
from dnslb.journal.codec.output_codec import OPEN
from dnslb.journal.reader import JournalFile, read_lines
from dnslb.model.dns.records import Plan, RRsetKey
from dnslb.model.state.stored_state import Checkpoint
from dnslb.model.views.status import ChangeView


class ChangeCollector:
    """Collects DNS changes from journal files added oldest first.

    Changes by other instances are inferred from the stored state, which does not record their
    reasons.
    """

    def __init__(self) -> None:
        self._changes_by_id: dict[tuple[str, float], ChangeView] = {}
        self._stored: Checkpoint | None = None
        self._wall = 0.0
        self._leader = ""
        self._is_behind = self._has_members = False
        self._newest: dict[RRsetKey, tuple[str, ...]] = {}
        self._in_flight: dict[RRsetKey, ChangeView] = {}

    @property
    def newest_first(self) -> list[ChangeView]:
        return [*reversed(self._changes_by_id.values())]

    def add_file(self, file: JournalFile) -> None:
        reader = EventReader(lambda zone, id_: Plan(zone, (), 0))
        for line in read_lines(file.path, ("began", "settings", "change", "state", "log")):
            self._add(line, reader)

    def _add(self, line: AnyLine, reader: EventReader) -> None:
        if isinstance(line, LogEntryLine):
            self._wall = line.wall
        match line:
            case HeaderLine(first=True):
                self._leader, self._is_behind = "", True
                self._supersede_unfinished()
            case LogEntryLine(kind="election", fields={"leader": str(leader)}):
                self._leader, self._is_behind = leader, False
            case SettingsLine(settings=settings):
                self._has_members = is_cluster_settings(settings)
            case DnsChangeLine(change=change):
                self._put(change)
                self._note_write(change)
            case StoredStateLine(at=now):
                self._wall = now.wall
                event = reader.try_decode(line)
                if isinstance(event, StateLoaded | Committed):
                    stored = event.state.checkpoint
                    # A cluster member starts from its stored state, which may be older than what it
                    # had already seen. Ignore that state until the member has found a leader.
                    if self._stored is None or not (self._is_behind and self._has_members):
                        self._add_stored(stored, now.wall, isinstance(event, StateLoaded))
            case _:
                pass

    def _add_stored(self, stored: Checkpoint, wall: float, by_others: bool) -> None:
        self._resolve_in_flight_writes(stored)
        if by_others and self._stored is not None:
            why = "reason not recorded in this journal"
            if self._leader:
                why = f"applied by {self._leader}; see that member's journal for the reason"
            for change in changes_between(self._stored, stored, wall, why):
                if sorted(change.after) != sorted(self._newest.get(change.key, change.before)):
                    self._put(change)
        self._stored = stored

    def _put(self, change: ChangeView) -> None:
        if change.applied_wall is not None:
            self._newest[change.key] = change.after
        self._changes_by_id.pop((change.id, change.created_wall), None)
        self._changes_by_id[change.id, change.created_wall] = change

    def _supersede_unfinished(self) -> None:
        """Mark the previous process's unfinished changes as superseded; the new process plans
        afresh.
        """
        for key, change in self._changes_by_id.items():
            if change.state in OPEN:
                self._changes_by_id[key] = replace(change, state="superseded")

    def _note_write(self, change: ChangeView) -> None:
        """Track which DNS writes may have been applied although the journal shows no confirmation.

        This includes failed writes, because those may still have taken effect. Their assumed time
        of application is the time of the failure.
        """
        sent = self._in_flight.pop(change.key, None)
        if change.applied_wall is not None:
            return
        now_wall = max(change.created_wall, self._wall)
        if change.state == "applying":
            self._in_flight[change.key] = replace(change, applied_wall=now_wall)
        elif sent is not None and change.attempts > sent.attempts:
            if change.state == "pending":
                sent = replace(sent, applied_wall=now_wall)
            self._in_flight[change.key] = sent

    def _resolve_in_flight_writes(self, stored: Checkpoint) -> None:
        """Resolve in-flight writes whose outcome was never recorded.

        This happens if dnslb was killed or lost the lease during a write. The write counts as
        applied if the stored state later shows its records.
        """
        for key, change in [*self._in_flight.items()]:
            owned = stored.owned.get(key)
            if owned is None or owned.intended is None:
                del self._in_flight[key]
                if sorted(change.after) == sorted(owned.values if owned else ()):
                    self._put(replace(change, state="applied"))
