"""Loads the last hour's DNS changes that a previous leader or a previous process made."""

from collections.abc import Iterable, Iterator, Sequence

from dnslb.api import messages
from dnslb.api.codec import from_time
from dnslb.control.history.queries import HistoryQueries
from dnslb.control.serializers import ENDED_DISPLAY_S

type ChangeList = Sequence[messages.Change]
"""A list of DNS changes, newest first."""
RECENT_CHANGES_MAX = 200
"""How many changes of earlier leaders are kept; as many as a leader keeps of its own."""


async def load_recent_changes(
    history: HistoryQueries, received_changes: ChangeList, now_wall: float
) -> ChangeList:
    """Return the newest DNS changes applied in the last hour, according to the members' journals.

    ``received_changes`` holds the changes that the previous leader reported. Raises
    `HistoryUnavailable` if the journal cannot be read.
    """
    since_wall = now_wall - ENDED_DISPLAY_S
    history_result = await history.query_changes(
        since_wall, received_changes=received_changes, count_max=RECENT_CHANGES_MAX
    )
    return applied_in_last_hour(history_result.value, now_wall)


def applied_in_last_hour(changes: ChangeList, now_wall: float) -> ChangeList:
    """Return the newest `RECENT_CHANGES_MAX` changes that were applied within the last hour."""
    since_wall = now_wall - ENDED_DISPLAY_S
    recent = [c for c in changes if (time := c["applied_at"]) and from_time(time) >= since_wall]
    return recent[:RECENT_CHANGES_MAX]


def append_older_changes(
    local_changes: Iterable[messages.Change], history: ChangeList
) -> Iterator[messages.Change]:
    """Yield this instance's changes, then those older changes that are not duplicates of them."""
    keys = set()
    for change in local_changes:
        keys.add((change["id"], change["created_at"]))
        yield change
    yield from (change for change in history if (change["id"], change["created_at"]) not in keys)
