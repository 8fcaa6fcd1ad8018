"""Simulates the DNS changes that another configuration would have made from the recorded reports.

The agents' votes are used as recorded, so changing health check settings (`interval`, `timeout`,
`fall` and so on) has no effect on the result.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from dnslb.decide.events import (
    Committed,
    Event,
    LeaseChanged,
    LoopStalled,
    ReportArrived,
    SettingsChanged,
    StateLoaded,
)
from dnslb.decide.peer_changes import rewritten
from dnslb.journal.failed_writes import FailedWrites
from dnslb.journal.input_codec import EventReader
from dnslb.journal.line_format import AnyLine, Based, Began, Damage, Logged, Step, Told
from dnslb.journal.queries import Past
from dnslb.journal.reader import files_since, records
from dnslb.journal.reconstruct import Picture
from dnslb.journal.simulated_controller import Made, Simulation, heard_at
from dnslb.model.decision_settings import Settings
from dnslb.model.health import UNKNOWN, Report
from dnslb.model.lease import Lease
from dnslb.model.loadbalancer import MonitorList
from dnslb.model.records import Plan
from dnslb.model.status import ChangeView

_KINDS = ("began", "based", "monitors", "report", "settings", "state", "event", "log")


class Absence(NamedTuple):
    """A wall-clock period in which this instance was not running or had too few agent reports."""

    began_wall: float
    ended_wall: float


class Retold(NamedTuple):
    """The result of a what-if simulation."""

    made: list[Made]
    """The DNS changes that the simulation made."""
    real: list[ChangeView]
    """The DNS changes recorded in the journal, newest first."""
    absences: list[Absence]

    def was_absent(self, change: ChangeView) -> bool:
        """Return whether the change happened while this instance could not make decisions."""
        wall = change.applied_wall or change.created_wall
        return any(one.began_wall < wall < one.ended_wall for one in self.absences)


class Translator:
    """Maps a report's votes onto another monitor list by matching the monitors' URLs."""

    def __init__(self, monitors: MonitorList) -> None:
        self.monitors = monitors
        self._of: MonitorList | None = None
        self._places: list[int | None] | None = None
        """For each target monitor, its index in the report's list.

        None if both lists match exactly.
        """

    def __call__(self, report: Report) -> Report:
        if report.monitors is not self._of:
            self._of = report.monitors
            theirs = {monitor.url: i for i, monitor in enumerate(report.monitors.monitors)}
            found = [theirs.get(monitor.url) for monitor in self.monitors.monitors]
            self._places = None if found == [*range(len(report.monitors))] else found
        if self._places is None:
            return replace(report, monitors=self.monitors)
        votes = bytes(UNKNOWN if i is None else report.votes[i] for i in self._places)
        places = {old: new for new, old in enumerate(self._places) if old is not None}
        reasons = {places[i]: one for i, one in report.reasons.items() if i in places}
        return replace(report, monitors=self.monitors, votes=votes, reasons=reasons)


def retell(past: Past, settings: Settings | None, since_wall: float) -> Retold:
    """Simulate the period since ``since_wall`` with ``settings``, or with the recorded ones if
    None.

    Raises `NotKept` if the journal does not cover that time.
    """
    files = files_since(past.directory, since_wall)
    real = past.changes(since_wall)
    edits = [one for one in real if one.cause == "drift"]
    retelling = _Retelling(settings, past.picture_at(since_wall), FailedWrites(files), edits)
    for number, file in enumerate(files):
        is_news = number > 0
        reader = EventReader(lambda zone, id_: Plan(zone, (), 0))
        for line in records(file.path, _KINDS, and_last_step=True):
            matters = not isinstance(line, Told) or line.name in ("lease", "stalled")
            event = reader.known_event(line) if matters else None
            is_news = is_news or (isinstance(line, Step) and line.at.wall > since_wall)
            if is_news:
                retelling.add(line, event)
    return retelling.end(real)


class _Retelling:
    """Feeds the journal lines that follow ``start``, and their events, into a simulation.

    Writes fail during the periods in ``failed``, as they really did. ``restored`` lists the changes
    that reverted external edits; those edits are repeated in the simulation.
    """

    def __init__(
        self,
        settings: Settings | None,
        start: Picture,
        failed: FailedWrites,
        restored: Sequence[ChangeView],
    ) -> None:
        self._simulation = Simulation(settings, start, failed)
        self._ends = deque(failed.ends())
        self._restored = deque(sorted(restored, key=lambda one: one.created_wall))
        self._translate = Translator(self._simulation.status.monitors)
        self._real = start.state
        self._last = start.now
        self._starts = self._repeats = self._is_behind = False
        self._has_members = bool(start.settings.digest)
        self._absences: list[Absence] = []
        self._absent_since_wall: float | None = start.now.wall
        for report in start.heard:
            self._hear(heard_at(report, start.now))
        if self._simulation.leads:
            self._absent_since_wall = None

    def end(self, real: list[ChangeView]) -> Retold:
        self._note_absence()
        return Retold(self._simulation.made, real, self._absences)

    def add(self, line: AnyLine, event: Event | None) -> None:
        match line:
            case Began(first=first, gap=gap):
                # Decisions made during a gap are unknown, so treat a gap like a restart.
                self._starts |= first or gap
                self._repeats, self._is_behind = not first, first and self._has_members
            case Damage():
                self._starts = True
            case Logged(kind="election", fields={"leader": str()}):
                self._is_behind = False
            case Based():
                self._repeats = False
            case Step(at=now) if not self._repeats or now.mono > self._last.mono:
                if self._starts:
                    self._note_absence()
                    self._absent_since_wall = self._last.wall
                    self._simulation.begin(now)
                    self._starts = False
                if not self._repeats:
                    self._last = now
                self._simulation.run_until(now)
                while self._ends and self._ends[0][0] <= now.wall:
                    self._simulation.retry(self._ends.popleft()[1])
                while self._restored and self._restored[0].created_wall <= now.wall:
                    self._simulation.edit(self._restored.popleft())
                self._tell(event)
                if self._simulation.leads:
                    self._note_absence()

    def _note_absence(self) -> None:
        if self._absent_since_wall is not None:
            self._absences.append(Absence(self._absent_since_wall, self._simulation.now.wall))
            self._absent_since_wall = None

    def _tell(self, event: Event | None) -> None:
        match event:
            case SettingsChanged(settings):
                self._has_members = bool(settings.digest)
                self._simulation.configure(settings)
            case ReportArrived(report):
                self._hear(report)
            case LeaseChanged(Lease()) if self._simulation.leads:
                self._simulation.take_over()
            case LoopStalled():
                self._simulation.tell(event)
            case StateLoaded() if self._is_behind:
                pass  # a restarted member's stored state may be outdated; see `Changes`
            case StateLoaded(state) | Committed(_, state):
                before, self._real = self._real, state
                leads = self._simulation.leads
                others = {} if leads else rewritten(before.checkpoint, state.checkpoint)
                self._simulation.follow(state, others)

    def _hear(self, report: Report) -> None:
        monitors = self._simulation.status.monitors
        if monitors is not self._translate.monitors:
            self._translate = Translator(monitors)
        self._simulation.tell(ReportArrived(self._translate(report)))
