"""Derives the DNS changes that another instance made by comparing stored checkpoints.

The leader stores each intended write before sending it, and all instances receive that state.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from dnslb.api import legacy_text
from dnslb.decide.change_status_tracker import build_change_view, change_id
from dnslb.model.records import Change, RRset, RRsetKey
from dnslb.model.status import ChangeView
from dnslb.model.stored_state import Checkpoint, OwnedRRset


def changed_rrsets(before: Checkpoint, after: Checkpoint) -> dict[RRsetKey, OwnedRRset | None]:
    """Return the owned RRsets whose values differ, with None for those no longer owned."""
    old, new = before.owned, after.owned
    changed = {key: one for key, one in new.items() if old.get(key) is not one}
    found: dict[RRsetKey, OwnedRRset | None] = {
        key: one for key, one in changed.items() if key not in old or old[key].newest != one.newest
    }
    return found | dict.fromkeys(old.keys() - new.keys())


def changes_between(
    before: Checkpoint, after: Checkpoint, wall: float, why: str
) -> Iterator[ChangeView]:
    """Yield the DNS changes between two checkpoints, as applied changes.

    ``wall`` is when this instance learned of them, and ``why`` is the reason to show.
    """
    for key, owned in changed_rrsets(before, after).items():
        known = before.owned.get(key)
        if owned is None or (known is None and owned.intended is None):
            continue  # Adopting or releasing an RRset changes nothing in DNS.
        old = owned.values if owned.intended is not None or known is None else known.newest
        yield _change(key, owned, old, wall, why)


def _change(
    key: RRsetKey, owned: OwnedRRset, old: tuple[str, ...], wall: float, why: str
) -> ChangeView:
    new = owned.newest
    added = [value for value in new if value not in old]
    withdrawn = [value for value in old if value not in new]
    change = Change(
        key,
        RRset(key, owned.ttl, old) if old else None,
        RRset(key, owned.ttl, new) if new else None,
        legacy_text.change_reason(added, withdrawn, why),
        "health",
    )
    id_ = change_id(owned.zone, change)
    view = build_change_view(id_, owned.zone, change, "applied", wall, applied_wall=wall)
    return replace(view, proxied=True) if owned.proxied is True else view
