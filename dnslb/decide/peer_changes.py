"""Changes of DNS that only the stored state tells of, since another instance wrote them.

Before each write, the leader stores what it is about to write, and all instances learn that.
"""

from __future__ import annotations

from collections.abc import Iterator

from dnslb.decide import phrases
from dnslb.decide.change_history import change_id, to_view
from dnslb.model.records import Change, RRset, RRsetKey
from dnslb.model.status import ChangeView
from dnslb.model.stored_state import Checkpoint, Owned


def rewritten(before: Checkpoint, after: Checkpoint) -> dict[RRsetKey, Owned | None]:
    """RRsets that have other values now; None: they are not ours any more."""
    old, new = before.owned, after.owned
    changed = {key: one for key, one in new.items() if old.get(key) is not one}
    found: dict[RRsetKey, Owned | None] = {
        key: one for key, one in changed.items() if key not in old or old[key].newest != one.newest
    }
    return found | dict.fromkeys(old.keys() - new.keys())


def changes_between(
    before: Checkpoint, after: Checkpoint, wall: float, why: str
) -> Iterator[ChangeView]:
    """``wall``: when this instance learnt of them. ``why``: what their reasons say."""
    for key, owned in rewritten(before, after).items():
        known = before.owned.get(key)
        if owned is None or (known is None and owned.intended is None):
            continue  # adopted or released, which changes nothing in DNS
        old = owned.values if owned.intended is not None or known is None else known.newest
        yield _change(key, owned, old, wall, why)


def _change(key: RRsetKey, owned: Owned, old: tuple[str, ...], wall: float, why: str) -> ChangeView:
    new = owned.newest
    added = [value for value in new if value not in old]
    withdrawn = [value for value in old if value not in new]
    change = Change(
        key,
        RRset(key, owned.ttl, old) if old else None,
        RRset(key, owned.ttl, new) if new else None,
        phrases.change(added, withdrawn, why),
        "health",
    )
    id_ = change_id(owned.zone, change)
    return to_view(id_, owned.zone, change, "applied", wall, applied_wall=wall)
