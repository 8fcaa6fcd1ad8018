"""Turns the summary of one journal file into recordings. No I/O."""

from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import groupby, pairwise
from operator import itemgetter

from msgspec.structs import replace

from dnslb.api.report import PARTLY_DOWN_S_MIN
from dnslb.journal.codec.line_format import HeaderLine
from dnslb.journal.condition_collector import CAUSE_SETTLES_S, AddressNote, NameChange
from dnslb.journal.health_timeline import TimelineBuilder
from dnslb.journal.summary import FileSummary
from dnslb.model.grouping import group_by, group_pairs
from dnslb.model.votes.availability import endpoint_address
from dnslb.model.votes.conditions import (
    Cause,
    Condition,
    ConditionChange,
    Reading,
    Recording,
    changes_at,
)
from dnslb.model.votes.server_states import EndpointHistory, server_transitions

type _Step = tuple[float, str, Reading | None]
"""A time, a name or an address, and its reading from then on."""


def recordings_of(header: HeaderLine, summary: FileSummary, until_wall: float) -> list[Recording]:
    """Return what a file recorded until ``until_wall``; a pause of the process divides it."""
    since_wall = round(header.wall, 3)
    until_wall = round(until_wall, 3)
    if header.jumped_s < 0:
        summary = _with_snapshot_at(summary, since_wall)
    whole = Recording(
        run=header.run,
        since_wall=since_wall,
        until_wall=until_wall,
        jumped_s=header.jumped_s,
        names=_group(_name_steps(summary.name_changes, since_wall)),
        servers=_group(_server_steps(summary, since_wall, until_wall)),
    )
    edges = [since_wall, *(wall for pause in summary.pauses for wall in pause), until_wall]
    return [
        whole.between(start_wall, end_wall)
        for start_wall, end_wall in zip(edges[::2], edges[1::2], strict=True)
        if max(start_wall, since_wall) < min(end_wall, until_wall)
    ]


def _with_snapshot_at(summary: FileSummary, wall: float) -> FileSummary:
    """Move the file's first states to its start, since their times precede a backward jump."""
    if not summary.name_changes:
        return summary
    old_wall = summary.name_changes[0].wall
    names = [replace(c, wall=wall) if c.wall == old_wall else c for c in summary.name_changes]
    health = [
        replace(c, wall=wall, since_wall=wall) if c.wall == old_wall else c
        for c in summary.health_changes
    ]
    return replace(summary, name_changes=names, health_changes=health)


def _group(steps: Iterable[_Step]) -> list[ConditionChange]:
    changes: list[ConditionChange] = []
    for wall, simultaneous in groupby(sorted(steps, key=itemgetter(0)), itemgetter(0)):
        readings = {subject: reading for _, subject, reading in simultaneous}
        changes += changes_at(wall, readings.items())
    return changes


def _name_steps(changes: Iterable[NameChange], since_wall: float) -> Iterator[_Step]:
    """Yield the names' changes without the clean failovers, which would be most of the data."""
    for name, own_changes in group_by(changes, lambda change: change.lb).items():
        steps: list[_Step] = []
        wall = since_wall
        for change in own_changes:
            # The last lines before a rotation may already have the time after a backward jump.
            wall = max(wall, change.wall)
            steps.append((wall, name, change.reading))
            if _ends_with_clean_failover(steps):
                del steps[-2:]
        yield from steps


def _ends_with_clean_failover(steps: Sequence[_Step]) -> bool:
    conditions = [reading and reading[0] for _, _, reading in steps[-3:]]
    if conditions != ["up", "partly-down", "up"]:
        return False
    return steps[-1][0] - steps[-2][0] <= PARTLY_DOWN_S_MIN


def _server_steps(summary: FileSummary, since_wall: float, until_wall: float) -> Iterator[_Step]:
    notes_by_address = group_by(summary.address_notes, lambda note: note.address)
    for address, endpoints in _endpoints_by_address(summary, since_wall, until_wall).items():
        transitions = server_transitions(endpoints)
        starts = [next(same) for _, same in groupby(transitions, lambda step: step.state)]
        notes = notes_by_address.get(address, [])
        for start, end in pairwise(starts):
            if start.state is None:
                yield round(start.wall, 3), address, None
            else:
                settled_wall = min(end.wall, start.wall + CAUSE_SETTLES_S)
                cause = _server_cause(start.state, notes, settled_wall)
                yield round(start.wall, 3), address, (start.state, cause)
        yield round(starts[-1].wall, 3), address, None


def _endpoints_by_address(
    summary: FileSummary, since_wall: float, until_wall: float
) -> dict[str, list[EndpointHistory]]:
    builder = TimelineBuilder(since_wall)
    builder.add_file(summary.health_changes, until_wall)
    builder.close_timelines()
    drains = group_pairs(
        ((drain.lb, drain.endpoint_id), (drain.start_wall, drain.end_wall or until_wall))
        for drain in builder.drains
    )
    address_of = cache(endpoint_address)
    return group_pairs(
        (address_of(endpoint_id), EndpointHistory(timeline, drains.get((lb, endpoint_id), ())))
        for lb, timelines in builder.timelines_by_lb.items()
        for endpoint_id, timeline in timelines.items()
        if endpoint_id
    )


def _server_cause(state: Condition, notes: Sequence[AddressNote], settled_wall: float) -> Cause:
    if state not in ("down", "partly-down", "planned"):
        return ()
    relevant = [note for note in notes if note.is_drain == (state == "planned")]
    if not relevant:
        return ()
    note = next((note for note in reversed(relevant) if note.wall < settled_wall), relevant[0])
    return ((note.text, (note.lb,) if state == "partly-down" else ()),)
