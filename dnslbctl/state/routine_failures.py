"""Finds the failures of servers that began no incident, such as routine failovers. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from dnslb.api.codec import from_time
from dnslb.api.servers import server_id

if TYPE_CHECKING:
    from dnslb.api import messages

FAILURES_MAX = 10
_SAME_START_S = 45.0
"""A failure this close to the start of an incident is in that incident's timeline."""


class RoutineFailure(NamedTuple):
    server: str
    since: str
    ended_at: str | None


def routine_failures(
    servers: Iterable[messages.ServerAvailability], incidents: Sequence[messages.IncidentRecord]
) -> list[RoutineFailure]:
    """Return the latest failures with which none of the incidents began, newest first."""
    failures = [
        RoutineFailure(server_id(server), outage["since"], outage["ended_at"])
        for server in servers
        for outage in server["recent_outages"]
    ]
    failures.sort(key=lambda failure: failure.since, reverse=True)
    others = (f for f in failures if not any(_began_with(incident, f) for incident in incidents))
    return [*islice(others, FAILURES_MAX)]


def _began_with(incident: messages.IncidentRecord, failure: RoutineFailure) -> bool:
    return abs(from_time(incident["since"]) - from_time(failure.since)) <= _SAME_START_S
