"""Simulates the DNS changes that another configuration would have made from the recorded reports.

The agents' votes are used as recorded, so changing health check settings (`interval`, `timeout`,
`fall` and so on) has no effect on the result.
"""

from collections import defaultdict, deque
from collections.abc import Sequence
from dataclasses import fields, replace
from typing import NamedTuple

from dnslb.decide.events_and_actions import (
    Committed,
    Event,
    LeaseChanged,
    LoopStalled,
    ReportArrived,
    SettingsChanged,
    StateLoaded,
)
from dnslb.decide.status.peer_changes import changed_rrsets
from dnslb.journal.codec.input_codec import EventDecoder
from dnslb.journal.codec.line_format import (
    AnyLine,
    CorruptionMarker,
    GenericEventLine,
    HeaderLine,
    InputLine,
    LogEntryLine,
    SnapshotEndLine,
)
from dnslb.journal.codec.redaction import redact_monitors
from dnslb.journal.failed_writes import WriteFailureSimulator
from dnslb.journal.queries import JournalArchive
from dnslb.journal.reader import read_lines, read_listing
from dnslb.journal.reconstruct import ReconstructedState
from dnslb.journal.what_if.simulated_controller import (
    SimulatedChange,
    Simulation,
    with_arrival_time,
)
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import Plan
from dnslb.model.election.lease import Lease
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ChangeView
from dnslb.model.votes.health import UNKNOWN, Report

_INPUT_LINE_KINDS = ("began", "based", "monitors", "report", "settings", "state", "event", "log")


class InactivePeriod(NamedTuple):
    """A wall-clock period in which this instance was not running or had too few agent reports."""

    start_wall: float
    end_wall: float


class WhatIfResult(NamedTuple):
    """The result of a what-if simulation."""

    simulated_changes: list[SimulatedChange]
    """The DNS changes that the simulation made."""
    history: list[ChangeView]
    """The DNS changes recorded in the journal, newest first."""
    inactive_periods: list[InactivePeriod]

    def was_inactive_during(self, change: ChangeView) -> bool:
        """Return whether ``change`` happened during a period in which this instance was not making
        failover decisions.
        """
        wall = change.applied_wall or change.created_wall
        return any(period.start_wall < wall < period.end_wall for period in self.inactive_periods)


def _recorded_indexes(monitors: MonitorList, old_list: MonitorList) -> list[int | None]:
    """Return for each of ``monitors`` the index of the recorded check whose votes it gets, or None.

    That is the identical check. If a setting has changed, it is the most similar check of the same
    URL. Virtual hosts share a URL, so it must have the same Host header, or else the same published
    name, or else be the only one.
    """
    monitors, old_list = redact_monitors(monitors), redact_monitors(old_list)
    by_key: defaultdict[object, list[int]] = defaultdict(list)
    for i, m in enumerate(old_list.monitors):
        for key in ((m.url, m.host_header), (m.url, old_list.names_of(i)[:1]), m.url):
            by_key[key].append(i)

    def find_recorded_index(index: int, check: Monitor) -> int | None:
        if (exact_index := old_list.index_of.get(check)) is not None:
            return exact_index
        name = monitors.names_of(index)[:1]
        url_matches = by_key[check.url]
        matches = by_key[check.url, check.host_header] or (by_key[check.url, name] if name else [])
        matches = matches or (url_matches if len(url_matches) == 1 else [])
        return max(matches, key=lambda i: _similarity(check, old_list.monitors[i]), default=None)

    return [find_recorded_index(index, monitor) for index, monitor in enumerate(monitors.monitors)]


def _similarity(left: Monitor, right: Monitor) -> int:
    return sum(getattr(left, field.name) == getattr(right, field.name) for field in fields(Monitor))


class VoteMapper:
    """Maps a report's votes onto another monitor list; see `_recorded_indexes`."""

    def __init__(self, monitors: MonitorList) -> None:
        self.monitors = monitors
        self._report_monitors: MonitorList | None = None
        self._report_indexes: list[int | None] | None = None
        """For each monitor in ``monitors``, its index in the report's monitor list, or None if it
        is absent.

        The whole attribute is None if the two lists are identical.
        """

    def __call__(self, report: Report) -> Report:
        if report.monitors is not self._report_monitors:
            self._report_monitors = report.monitors
            indexes = _recorded_indexes(self.monitors, report.monitors)
            self._report_indexes = None if indexes == [*range(len(report.monitors))] else indexes
        if self._report_indexes is None:
            return replace(report, monitors=self.monitors)
        votes = bytes(UNKNOWN if i is None else report.votes[i] for i in self._report_indexes)
        pairs = [(i, j) for i, j in enumerate(self._report_indexes) if j is not None]
        reasons = {i: report.reasons[j] for i, j in pairs if j in report.reasons}
        redirects = frozenset(i for i, j in pairs if j in report.https_redirects)
        return replace(
            report, monitors=self.monitors, votes=votes, reasons=reasons, https_redirects=redirects
        )


def simulate_what_if(
    archive: JournalArchive, settings: Settings | None, since_wall: float
) -> WhatIfResult:
    """Simulate the period since ``since_wall`` with ``settings``, or with the recorded ones if
    None.

    Raises `HistoryUnavailable` if the journal does not cover that time.
    """
    files = read_listing(archive.directory).files_since(since_wall)
    real_changes = archive.changes(since_wall)
    edits = [change for change in real_changes if change.cause == "drift"]
    run = _WhatIfRun(settings, archive.state_at(since_wall), WriteFailureSimulator(files), edits)
    for index, file in enumerate(files):
        in_period = index > 0
        reader = EventDecoder(lambda zone, plan_id: Plan(zone, (), 0))
        for line in read_lines(file.path, _INPUT_LINE_KINDS, include_last_step=True):
            is_used = not isinstance(line, GenericEventLine) or line.name in ("lease", "stalled")
            event = reader.try_decode(line) if is_used else None
            in_period = in_period or (isinstance(line, InputLine) and line.at.wall > since_wall)
            if in_period:
                run.add_line(line, event)
    return run.finish(real_changes)


class _WhatIfRun:
    """Feeds the journal lines that follow ``initial_state``, and their events, into a simulation.

    Writes fail during the periods in ``failed_writes``, as they really did. ``reverted_edits``
    lists the changes that reverted external edits; those edits are repeated in the simulation.
    """

    def __init__(
        self,
        settings: Settings | None,
        initial_state: ReconstructedState,
        failed_writes: WriteFailureSimulator,
        reverted_edits: Sequence[ChangeView],
    ) -> None:
        self._simulation = Simulation(settings, initial_state, failed_writes)
        self._recoveries = deque(failed_writes.recoveries())
        self._reverted_edits = deque(sorted(reverted_edits, key=lambda edit: edit.created_wall))
        self._vote_mapper = VoteMapper(self._simulation.status.monitors)
        self._real_state = initial_state.stored_state
        self._last_now = initial_state.now
        self._needs_restart = self._is_in_snapshot = self._is_behind = False
        self._is_cluster = bool(initial_state.settings.digest)
        self._inactive_periods: list[InactivePeriod] = []
        self._inactive_since_wall: float | None = initial_state.now.wall
        for report in initial_state.fresh_reports:
            self._deliver_report(with_arrival_time(report, initial_state.now))
        if self._simulation.is_leader:
            self._inactive_since_wall = None

    def finish(self, real_changes: list[ChangeView]) -> WhatIfResult:
        self._record_inactive_period()
        return WhatIfResult(self._simulation.changes, real_changes, self._inactive_periods)

    def add_line(self, line: AnyLine, event: Event | None) -> None:
        match line:
            case HeaderLine(first=is_first, gap=has_gap):
                # The decisions made during a gap in the journal are unknown, so treat a gap like a
                # restart.
                self._needs_restart |= is_first or has_gap
                self._is_in_snapshot = not is_first
                self._is_behind = is_first and self._is_cluster
            case CorruptionMarker():
                self._needs_restart = True
            case LogEntryLine(kind="election", fields={"leader": str()}):
                self._is_behind = False
            case SnapshotEndLine():
                self._is_in_snapshot = False
            case InputLine(at=now) if not self._is_in_snapshot or now.mono > self._last_now.mono:
                if self._needs_restart:
                    self._record_inactive_period()
                    self._inactive_since_wall = self._last_now.wall
                    self._simulation.restart(now)
                    self._needs_restart = False
                if not self._is_in_snapshot:
                    self._last_now = now
                self._simulation.run_until(now)
                while self._recoveries and self._recoveries[0][0] <= now.wall:
                    self._simulation.sync_zone(self._recoveries.popleft()[1])
                while self._reverted_edits and self._reverted_edits[0].created_wall <= now.wall:
                    self._simulation.repeat_external_edit(self._reverted_edits.popleft())
                self._deliver_event(event)
                if self._simulation.is_leader:
                    self._record_inactive_period()

    def _record_inactive_period(self) -> None:
        if self._inactive_since_wall is not None:
            period = InactivePeriod(self._inactive_since_wall, self._simulation.now.wall)
            self._inactive_periods.append(period)
            self._inactive_since_wall = None

    def _deliver_event(self, event: Event | None) -> None:
        match event:
            case SettingsChanged(settings):
                self._is_cluster = bool(settings.digest)
                self._simulation.configure(settings)
            case ReportArrived(report):
                self._deliver_report(report)
            case LeaseChanged(Lease()) if self._simulation.is_leader:
                self._simulation.acquire_lease()
            case LoopStalled():
                self._simulation.deliver(event)
            case StateLoaded() if self._is_behind:
                # After a restart, a member's stored state may be outdated until the member has
                # found a leader. Ignore that state.
                pass
            case StateLoaded(state) | Committed(_, state):
                old_state, self._real_state = self._real_state, state
                is_leader = self._simulation.is_leader
                rrsets = {} if is_leader else changed_rrsets(old_state, state)
                self._simulation.adopt_real_state(state, rrsets)
            case _:
                pass

    def _deliver_report(self, report: Report) -> None:
        monitors = self._simulation.status.monitors
        if monitors is not self._vote_mapper.monitors:
            self._vote_mapper = VoteMapper(monitors)
        self._simulation.deliver(ReportArrived(self._vote_mapper(report)))
