"""Computes the availability of servers from the histories of their endpoints. No I/O."""

import math
from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import cache, partial
from itertools import pairwise
from operator import itemgetter
from typing import NamedTuple

from dnslb.api import messages
from dnslb.api.codec import to_time
from dnslb.api.report import available_fraction
from dnslb.api.server_names import (
    NO_SERVER_NAMES,
    group_by_server,
)
from dnslb.control.history.availability import HealthRecord
from dnslb.control.history.merge import CLOCK_SKEW_S_MAX
from dnslb.model.grouping import group_by
from dnslb.model.votes.server_states import EndpointHistory, ServerTransition, server_transitions

TIMELINE_SLICES = 168
"""For the default period of a week, each slice is an hour."""
RECENT_OUTAGES_MAX = 10
_LETTERS = {"down": "d", "partly-down": "p", "planned": "m", "up": "u"}
_LETTERS_WORST_FIRST = "dpmu?"


class _Outage(NamedTuple):
    start_wall: float
    end_wall: float | None
    down_s: float


def server_availability(
    records: Iterable[HealthRecord],
    until_wall: float,
    addresses: Collection[str] | None = None,
    server_by_address: Mapping[str, str] = NO_SERVER_NAMES,
) -> list[messages.ServerAvailability]:
    """Return the availability of these servers or of all, the worst first.

    The addresses that have the same name in ``server_by_address`` share a row.
    """
    endpoints = [record for record in records if record.address and record.transitions]
    start_wall = min((record.transitions[0][0] for record in endpoints), default=until_wall)
    by_address = group_by(endpoints, lambda record: record.address)
    was_recording = cache(partial(_has_any_state, endpoints))
    rows = []
    for server, group in group_by_server(by_address, server_by_address).items():
        if addresses is None or any(address in addresses for address in group):
            own_records = [record for address in group for record in by_address[address]]
            row = _summarize(own_records, start_wall, until_wall, was_recording)
            if server not in group:
                row["server_name"] = server
                row["addresses"] = group
            rows.append(row)
    return sorted(rows, key=lambda r: (-r["down_seconds"], -r["partly_down_seconds"], r["address"]))


def add_server_names(
    rows: Iterable[messages.Availability | messages.ServerAvailability],
    server_by_address: Mapping[str, str],
) -> None:
    """Give each row the name that its address has now, if any."""
    for row in rows:
        if name := server_by_address.get(row["address"] or ""):
            row["server_name"] = name


def _summarize(
    records: Sequence[HealthRecord],
    start_wall: float,
    until_wall: float,
    was_recording: Callable[[float], bool],
) -> messages.ServerAvailability:
    seconds = dict.fromkeys((*_LETTERS, "unknown"), 0.0)
    timeline = ["?"] * TIMELINE_SLICES
    slice_s = (until_wall - start_wall) / TIMELINE_SLICES
    endpoints = [EndpointHistory(record.transitions, record.drains) for record in records]
    transitions = [step for step in server_transitions(endpoints) if step.wall < until_wall]
    transitions.append(ServerTransition(until_wall, None))
    outages = _find_outages(transitions, was_recording)
    for (from_wall, state, *_), (to_wall, *_) in pairwise(transitions):
        if state is None or state == "spare":
            continue
        seconds[state] += to_wall - from_wall
        if state != "unknown":
            first = min(int((from_wall - start_wall) / slice_s), TIMELINE_SLICES - 1)
            end = min(math.ceil((to_wall - start_wall) / slice_s), TIMELINE_SLICES)
            # Periods do not overlap, so only the first slice can have a state already.
            worst = min(timeline[first], _LETTERS[state], key=_LETTERS_WORST_FIRST.index)
            timeline[first:end] = _LETTERS[state] * (end - first)
            timeline[first] = worst
    known_s = seconds["up"] + seconds["partly-down"] + seconds["down"]
    return {
        "address": records[0].address,
        "names": len({record.lb for record in records}),
        "available": available_fraction(known_s - seconds["down"], seconds["down"]),
        "up_seconds": round(seconds["up"], 3),
        "partly_down_seconds": round(seconds["partly-down"], 3),
        "down_seconds": round(seconds["down"], 3),
        "maintenance_seconds": round(seconds["planned"], 3),
        "unknown_seconds": round(seconds["unknown"], 3),
        "outages": len(outages),
        "longest_outage_seconds": round(max((o.down_s for o in outages), default=0.0), 3),
        "timeline": "".join(timeline),
        "timeline_from": to_time(start_wall),
        "recent_outages": [
            {"since": to_time(start), "ended_at": None if end is None else to_time(end)}
            for start, end, _ in reversed(outages[-RECENT_OUTAGES_MAX:])
        ],
    }


def _has_any_state(records: Iterable[HealthRecord], wall: float) -> bool:
    """Return whether the journal has the state of any endpoint at this time."""
    for record in records:
        index = bisect_right(record.transitions, wall, key=itemgetter(0))
        if index and record.transitions[index - 1][1] is not None:
            return True
    return False


def _was_removed(
    start_wall: float, end_wall: float, until_wall: float, was_recording: Callable[[float], bool]
) -> bool:
    """Return whether a server lacks a state for a period because no name had it.

    Otherwise dnslb was stopped or lost its journal, and then no other server has a state either.
    """
    if end_wall == until_wall and was_recording(until_wall):
        return True  # It is still absent, and may have been removed during a restart.
    soon_wall = start_wall + CLOCK_SKEW_S_MAX
    return soon_wall < end_wall and was_recording(soon_wall)


def _find_outages(
    transitions: Sequence[ServerTransition], was_recording: Callable[[float], bool]
) -> list[_Outage]:
    """Return the outages, oldest first.

    As for an endpoint, an outage lasts through a restart of dnslb or unknown health. It ends when
    the server is removed or becomes a spare. A drain ends it too, but it continues afterwards if no
    check has passed meanwhile.
    """
    outages: list[_Outage] = []
    until_wall = transitions[-1].wall
    has_recovered = True
    for (wall, state, is_passing, _), following in pairwise(transitions):
        if state == "down":
            start_wall, _, down_s = _Outage(wall, None, 0.0) if has_recovered else outages.pop()
            outages.append(_Outage(start_wall, None, down_s + following.wall - wall))
            has_recovered = False
            continue
        if has_recovered or state == "unknown":
            continue
        if state is None and not _was_removed(wall, following.wall, until_wall, was_recording):
            continue
        has_recovered = is_passing or state in (None, "spare")
        if outages[-1].end_wall is None:
            outages[-1] = outages[-1]._replace(end_wall=wall)
    return outages
