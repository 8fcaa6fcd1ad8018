"""Reads the health history of endpoints and load balancers from a journal. Uses blocking file I/O.

Periods in which dnslb was not running have no state.
"""

from __future__ import annotations

from collections.abc import Iterator

from dnslb.journal.codec.line_format import (
    AnyLine,
    CorruptionMarker,
    InputLine,
    LoadBalancerLine,
    LoadBalancerRemovedLine,
)
from dnslb.journal.reader import JournalFile, read_lines
from dnslb.model.views.status import LoadBalancerState
from dnslb.model.votes.availability import StateTransition, Timelines
from dnslb.model.votes.health import VerdictState

_HEALTH_BY_LB_STATE: dict[LoadBalancerState, VerdictState] = {
    "healthy": "up",
    "degraded": "up",
    "down": "down",
    "unknown": "unknown",
}


class TimelineReader:
    """Builds health timelines since ``since_wall`` from journal files added oldest first."""

    def __init__(self, since_wall: float) -> None:
        self.timelines: Timelines = {}
        self._since_wall = since_wall
        self._run_id = ""
        self._ended_wall = since_wall

    def add_file(self, file: JournalFile) -> None:
        if file.header.run != self._run_id:
            self.end()
            self._run_id = file.header.run
        for line in self._all_timelines() if file.header.jumped_s else ():
            _shift_transitions(line, file.header.jumped_s)
        for journal_line in read_lines(file.path, ("lb", "lb-gone"), and_last_step=True):
            if isinstance(journal_line, InputLine):
                self._ended_wall = journal_line.at.wall
            elif isinstance(journal_line, CorruptionMarker):
                self.end()
            else:
                self._add(journal_line)

    def _add(self, line: AnyLine) -> None:
        match line:
            case LoadBalancerLine():
                self._add_transition(line.name, "", _HEALTH_BY_LB_STATE[line.state], line.wall)
                for entry in line.endpoints:
                    self._add_transition(line.name, entry.id, entry.state, entry.since_wall)
                for id_ in line.gone:
                    if id_ in self.timelines[line.name]:
                        self._add_transition(line.name, id_, None, line.wall)
            case LoadBalancerRemovedLine(wall=wall, name=name):
                for id_ in self.timelines.get(name, ()):
                    self._add_transition(name, id_, None, wall)
            case _:
                pass

    def _add_transition(
        self, lb: str, endpoint: str, state: VerdictState | None, wall: float
    ) -> None:
        line = self.timelines.setdefault(lb, {}).setdefault(endpoint, [])
        if state == (line[-1].state if line else None):
            return
        wall = max(wall, line[-1].wall if line else self._since_wall)
        # Drop the previous state if it had zero duration or ended before the requested period.
        if line and line[-1].wall == wall:
            line.pop()
        line.append(StateTransition(wall, state))

    def end(self) -> None:
        """End all timelines at the last recorded step; the state after it is unknown."""
        for line in self._all_timelines():
            if line and line[-1].state is not None:
                line.append(StateTransition(max(self._ended_wall, line[-1].wall), None))

    def _all_timelines(self) -> Iterator[list[StateTransition]]:
        for endpoints in self.timelines.values():
            yield from endpoints.values()


def _shift_transitions(line: list[StateTransition], seconds: float) -> None:
    """Shift the current run's transitions by the size of a wall-clock jump, which preserves their
    durations.
    """
    for index in reversed(range(len(line))):
        wall, state = line[index]
        if state is None:
            break
        line[index] = StateTransition(wall + seconds, state)
