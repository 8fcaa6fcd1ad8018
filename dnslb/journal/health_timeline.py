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
        self.timelines_by_lb: Timelines = {}
        self._since_wall = since_wall
        self._run_id = ""
        self._last_step_wall = since_wall

    def add_file(self, file: JournalFile) -> None:
        if file.header.run != self._run_id:
            self.close_timelines()
            self._run_id = file.header.run
        for timeline in self._all_timelines() if file.header.jumped_s else ():
            _shift_transitions(timeline, file.header.jumped_s)
        for journal_line in read_lines(file.path, ("lb", "lb-gone"), include_last_step=True):
            self._add_line(journal_line)

    def _add_line(self, line: AnyLine) -> None:
        match line:
            case InputLine():
                self._last_step_wall = line.at.wall
            case CorruptionMarker():
                self.close_timelines()
            case LoadBalancerLine():
                self._add_transition(line.name, "", _HEALTH_BY_LB_STATE[line.state], line.wall)
                for ep_line in line.endpoints:
                    # A failure dates from its address's, which may be older than this state.
                    has_timeline = ep_line.id in self.timelines_by_lb[line.name]
                    has_failed = has_timeline and ep_line.state == "down"
                    at_wall = line.wall if has_failed else ep_line.since_wall
                    self._add_transition(line.name, ep_line.id, ep_line.state, at_wall)
                for endpoint_id in line.gone:
                    if endpoint_id in self.timelines_by_lb[line.name]:
                        self._add_transition(line.name, endpoint_id, None, line.wall)
            case LoadBalancerRemovedLine(wall=at_wall, name=name):
                for endpoint_id in self.timelines_by_lb.get(name, ()):
                    self._add_transition(name, endpoint_id, None, at_wall)
            case _:
                pass

    def _add_transition(
        self, lb: str, endpoint: str, state: VerdictState | None, at_wall: float
    ) -> None:
        timeline = self.timelines_by_lb.setdefault(lb, {}).setdefault(endpoint, [])
        if state == (timeline[-1].state if timeline else None):
            return
        at_wall = max(at_wall, timeline[-1].wall if timeline else self._since_wall)
        # Drop the previous state if it had zero duration or ended before the requested period.
        if timeline and timeline[-1].wall == at_wall:
            timeline.pop()
        timeline.append(StateTransition(at_wall, state))

    def close_timelines(self) -> None:
        """End all timelines at the last recorded step; the state after it is unknown."""
        for timeline in self._all_timelines():
            if timeline and timeline[-1].state is not None:
                timeline.append(StateTransition(max(self._last_step_wall, timeline[-1].wall), None))

    def _all_timelines(self) -> Iterator[list[StateTransition]]:
        for timelines_by_endpoint in self.timelines_by_lb.values():
            yield from timelines_by_endpoint.values()


def _shift_transitions(timeline: list[StateTransition], offset_s: float) -> None:
    """Shift the current run's transitions by the size of a wall-clock jump, which preserves their
    durations.
    """
    for index in reversed(range(len(timeline))):
        at_wall, state = timeline[index]
        if state is None:
            break
        timeline[index] = StateTransition(at_wall + offset_s, state)
