"""Loads the last hour's DNS changes that a previous leader or a previous process made."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from dnslb.api import messages
from dnslb.api.codec import from_time
from dnslb.control.history.queries import PastAnswers
from dnslb.control.serializers import ENDED_SHOWN_S

Rows = Sequence[messages.Change]
"""A list of DNS changes, newest first."""


async def read_earlier(past: PastAnswers, heard: Rows, now_wall: float) -> Rows:
    """Return the DNS changes applied in the last hour, according to the members' journals.

    ``heard`` holds the changes that the previous leader reported. Raises `NotKept` if the journal
    cannot be read.
    """
    told = await past.changes(now_wall - ENDED_SHOWN_S, heard=heard)
    return applied_since(told.value, now_wall)


def applied_since(rows: Rows, now_wall: float) -> Rows:
    """Return the changes that were applied within the last hour."""
    since_wall = now_wall - ENDED_SHOWN_S
    return [row for row in rows if (at := row["applied_at"]) and from_time(at) >= since_wall]


def with_earlier(own: Iterable[messages.Change], earlier: Rows) -> Iterator[messages.Change]:
    """Yield this instance's changes, then those older changes that are not duplicates of them."""
    known = set()
    for row in own:
        known.add((row["id"], row["created_at"]))
        yield row
    yield from (row for row in earlier if (row["id"], row["created_at"]) not in known)
