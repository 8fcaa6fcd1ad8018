"""Finds the failures of servers that no incident describes, such as routine failovers. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from dnslb.api.codec import from_time

if TYPE_CHECKING:
    from dnslb.api import messages

FAILURES_MAX = 10
_SAME_START_S = 60.0
"""An incident about a failure starts within this many seconds of it."""


class RoutineFailure(NamedTuple):
    address: str
    since: str
    ended_at: str | None


def routine_failures(
    servers: Iterable[messages.ServerAvailability], incidents: Sequence[messages.IncidentRecord]
) -> list[RoutineFailure]:
    """Return the latest failures that none of the incidents describes, newest first."""
    failures = [
        RoutineFailure(server["address"], outage["since"], outage["ended_at"])
        for server in servers
        for outage in server["recent_outages"]
    ]
    failures.sort(key=lambda failure: failure.since, reverse=True)
    others = (f for f in failures if not any(_describes(incident, f) for incident in incidents))
    return [*islice(others, FAILURES_MAX)]


def _describes(incident: messages.IncidentRecord, failure: RoutineFailure) -> bool:
    """Return whether an incident began with a failure, and names its server."""
    gap_s = abs(from_time(incident["since"]) - from_time(failure.since))
    words = (word.strip(".,;:()") for word in incident["cause"].split())
    return gap_s <= _SAME_START_S and failure.address.removesuffix(".") in words
