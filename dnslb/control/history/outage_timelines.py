"""Builds one timeline for each name or server from the recordings of several members. No I/O."""

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from operator import itemgetter
from typing import NamedTuple

from dnslb.api.server_names import group_by_server
from dnslb.control.history.availability import STATE_RANKS, merge_timelines, without_aliases
from dnslb.model.votes.conditions import Condition, Reading, Recording, SubjectKind
from dnslb.model.votes.server_states import EndpointHistory, server_transitions

type Step = tuple[float, Reading | None]
"""A time, and the reading from then on; None while nothing is recorded."""
type Timeline = Sequence[Step]
type Span = tuple[float, float]


class OutageHistory(NamedTuple):
    """The merged history of all members."""

    timelines: Mapping[str, Timeline]
    """By name or address. Each ends with None."""
    recorded: Sequence[Span]
    """When any member was recording, in order and without overlap."""


class _Placed(NamedTuple):
    """A recording, with the correction of its times and the period for which it is used."""

    since_wall: float
    until_wall: float
    offset_s: float
    recording: Recording


def merge_recordings(members: Sequence[Sequence[Recording]], kind: SubjectKind) -> OutageHistory:
    """Merge the members' recordings, each in the order made. The first member is preferred."""
    placed_by_member = [[*_place(recordings)] for recordings in members]
    by_member = [_build_timelines(placed, kind) for placed in placed_by_member]

    @cache  # Most names have the same history as many others.
    def merge(candidates: tuple[Timeline, ...]) -> Timeline:
        return candidates[0] if len(candidates) == 1 else merge_timelines(candidates, _rank)

    subjects = dict.fromkeys(subject for timelines in by_member for subject in timelines)
    merged = {
        subject: merge(tuple(tuple(own[subject]) for own in by_member if subject in own))
        for subject in subjects
    }

    def had_known_state(name: str) -> bool:
        return any(_rank(reading) == 0 for _, reading in merged[name])

    spans = ((one.since_wall, one.until_wall) for placed in placed_by_member for one in placed)
    timelines = {name: merged[name] for name in without_aliases([*merged], had_known_state)}
    return OutageHistory(timelines, _union(spans))


def _rank(reading: Reading | None) -> int:
    return STATE_RANKS[reading and reading[0]]


def _place(recordings: Sequence[Recording]) -> Iterator[_Placed]:
    """Yield one member's recordings in the order of time, without overlap.

    A clock that jumped back had been ahead, so the earlier recordings of that process move back
    too. A forward jump leaves a gap, since the machine may have been suspended.
    """
    offsets_by_run: defaultdict[str, float] = defaultdict(float)
    shifted = []
    for recording in reversed(recordings):
        offset_s = offsets_by_run[recording.run]
        since_wall, until_wall = recording.since_wall + offset_s, recording.until_wall + offset_s
        shifted.append(_Placed(since_wall, until_wall, offset_s, recording))
        offsets_by_run[recording.run] += min(recording.jumped_s, 0.0)
    end_wall = -math.inf
    for placed in sorted(shifted, key=itemgetter(0)):
        if end_wall < placed.until_wall:
            yield placed._replace(since_wall=max(placed.since_wall, end_wall))
            end_wall = placed.until_wall


def _build_timelines(recordings: Iterable[_Placed], kind: SubjectKind) -> dict[str, list[Step]]:
    timelines: defaultdict[str, list[Step]] = defaultdict(list)

    def add(step: Step, subjects: Iterable[str]) -> None:
        wall, reading = step
        for subject in subjects:
            timeline = timelines[subject]
            if timeline and timeline[-1][0] >= wall:
                timeline.pop()
            if reading != (timeline[-1][1] if timeline else None):
                timeline.append(step)

    for since_wall, until_wall, offset_s, recording in recordings:
        for change in recording.names if kind == "name" else recording.servers:
            wall = min(max(change.wall + offset_s, since_wall), until_wall)
            add((wall, change.reading), change.subjects)
        add((until_wall, None), timelines)
    return {subject: timeline for subject, timeline in timelines.items() if timeline}


def _union(spans: Iterable[Span]) -> list[Span]:
    union: list[Span] = []
    for since_wall, until_wall in sorted(spans):
        if union and since_wall <= union[-1][1]:
            union[-1] = union[-1][0], max(union[-1][1], until_wall)
        else:
            union.append((since_wall, until_wall))
    return union


def join_addresses(
    timelines: Mapping[str, Timeline], server_by_address: Mapping[str, str]
) -> dict[str, Timeline]:
    """Return the timeline of each server, given those of the addresses."""
    return {
        server: timelines[group[0]] if len(group) == 1 else [*_joined_steps(group, timelines)]
        for server, group in group_by_server(timelines, server_by_address).items()
    }


def _joined_steps(addresses: Sequence[str], timelines: Mapping[str, Timeline]) -> Iterator[Step]:
    histories = [
        EndpointHistory([(wall, reading and reading[0]) for wall, reading in timelines[address]])
        for address in addresses
    ]
    for step in server_transitions(histories):
        readings = {address: _reading_at(timelines[address], step.wall) for address in addresses}
        known = {address: reading for address, reading in readings.items() if reading}
        yield step.wall, _joined_reading(step.state, known)


def _reading_at(timeline: Timeline, wall: float) -> Reading | None:
    index = bisect_right(timeline, wall, key=itemgetter(0))
    return timeline[index - 1][1] if index else None


def _joined_reading(state: Condition | None, readings: Mapping[str, Reading]) -> Reading | None:
    if state is None:
        return None
    if state != "partly-down":
        return next(reading for reading in readings.values() if reading[0] == state)
    return state, tuple(
        (text, subjects or (address,))
        for address, (condition, cause) in readings.items()
        if condition in ("down", "partly-down")
        for text, subjects in cause
    )
