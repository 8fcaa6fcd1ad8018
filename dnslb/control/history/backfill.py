"""The changes of the last hour that were made before this instance could write: by another leader,
or by the process before this one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from dnslb.api import messages
from dnslb.api.codec import from_time
from dnslb.control.history.queries import PastAnswers
from dnslb.control.serializers import ENDED_SHOWN_S

Rows = Sequence[messages.Change]
"""Newest first."""


async def read_earlier(past: PastAnswers, heard: Rows, now_wall: float) -> Rows:
    """``heard``: from the leader before. Raises `NotKept` if the journal cannot be read."""
    told = await past.changes(now_wall - ENDED_SHOWN_S, heard=heard)
    return applied_since(told.value, now_wall)


def applied_since(rows: Rows, now_wall: float) -> Rows:
    """Those that were applied within the last hour."""
    since_wall = now_wall - ENDED_SHOWN_S
    return [row for row in rows if (at := row["applied_at"]) and from_time(at) >= since_wall]


def with_earlier(own: Iterable[messages.Change], earlier: Rows) -> Iterator[messages.Change]:
    """Our own first, which are newer. The journal tells of some of them, too."""
    known = set()
    for row in own:
        known.add((row["id"], row["created_at"]))
        yield row
    yield from (row for row in earlier if (row["id"], row["created_at"]) not in known)
