"""Finds the failures of servers that began no incident, such as routine failovers. No I/O."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from dnslb.api.codec import from_time, time_key
from dnslb.api.server_names import group_by_server, server_list
lazy from dnslb.api import messages

FAILURES_MAX = 10
_SAME_START_S = 45.0
"""A failure this close to the start of an incident is in that incident's timeline."""


class RoutineFailure(NamedTuple):
    server: str
    since: str
    ended_at: str | None
    label: str
    """The server, with the addresses that failed unless all did."""


def routine_failures(
    servers: Iterable[messages.ServerAvailability], incidents: Sequence[messages.IncidentRecord]
) -> list[RoutineFailure]:
    """Return the latest failures with which none of the incidents began, newest first."""
    failures = [*_failures_by_server(servers)]
    failures.sort(key=lambda failure: time_key(failure.since), reverse=True)
    others = (f for f in failures if not any(_began_with(incident, f) for incident in incidents))
    return [*islice(others, FAILURES_MAX)]


def _failures_by_server(rows: Iterable[messages.ServerAvailability]) -> Iterator[RoutineFailure]:
    """Yield the outages of the addresses, with the overlapping ones of a server as one failure."""
    by_address = {row["address"]: row for row in rows}
    names = {a: row["server_name"] for a, row in by_address.items() if "server_name" in row}
    for server, addresses in group_by_server(by_address, names).items():
        outages = [(a, outage) for a in addresses for outage in by_address[a]["recent_outages"]]
        for group in _overlapping(outages):
            since = min((outage["since"] for outage in group.values()), key=time_key)
            yield RoutineFailure(
                server, since, _last_end(group.values()), server_list(group, names)
            )


def _overlapping(
    outages: Iterable[tuple[str, messages.ServerOutage]],
) -> list[dict[str, messages.ServerOutage]]:
    """Group the outages that overlap, with at most one for each address in a group."""
    groups: list[dict[str, messages.ServerOutage]] = []
    for address, outage in sorted(outages, key=lambda pair: time_key(pair[1]["since"])):
        if groups and address not in groups[-1]:
            end = _last_end(groups[-1].values())
            if end is None or from_time(outage["since"]) <= from_time(end):
                groups[-1][address] = outage
                continue
        groups.append({address: outage})
    return groups


def _last_end(outages: Iterable[messages.ServerOutage]) -> str | None:
    ends = [outage["ended_at"] for outage in outages]
    return None if None in ends else max(ends, key=time_key)


def _began_with(incident: messages.IncidentRecord, failure: RoutineFailure) -> bool:
    return abs(from_time(incident["since"]) - from_time(failure.since)) <= _SAME_START_S
