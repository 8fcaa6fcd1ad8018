"""Derives the DNS changes that another instance made by comparing stored states.

The leader stores each write as an intent before sending it, and as a fact once the provider has
accepted it. Only the latter is a change: the provider may refuse the write.
"""

from collections.abc import Iterator
from dataclasses import replace

from dnslb.api import legacy_text
from dnslb.decide.status.change_history import build_change_view, change_id
from dnslb.model.dns.records import RRset, RRsetChange, RRsetKey
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import ChangeView


def changed_rrsets(old_state: State, state: State) -> dict[RRsetKey, OwnedRRset | None]:
    """Return the owned RRsets whose newest values differ, with None for those no longer owned."""
    old = old_state.owned
    new_rrsets = state.owned
    rrsets = {key: rrset for key, rrset in new_rrsets.items() if old.get(key) is not rrset}
    changed_by_key: dict[RRsetKey, OwnedRRset | None] = {
        key: rr for key, rr in rrsets.items() if key not in old or old[key].newest != rr.newest
    }
    return changed_by_key | dict.fromkeys(old.keys() - new_rrsets.keys())


def changes_between(
    old_state: State, new_state: State, wall: float, reason: str
) -> Iterator[ChangeView]:
    """Yield the DNS changes between two states, as applied changes.

    ``wall`` is when this instance learned of them, and ``reason`` is the reason to show.
    """
    old_rrs = old_state.owned
    new_rrsets = new_state.owned
    for key, rrset in new_rrsets.items():
        # A key that is new was adopted, or its first write is not confirmed yet.
        if (old_rrset := old_rrs.get(key, rrset)) is not rrset and old_rrset.values != rrset.values:
            yield _change_view(key, rrset, old_rrset.values, wall, reason)
    for key in sorted(old_rrs.keys() - new_rrsets.keys()):
        # Without the intent to delete it, the RRset was released and is still in DNS.
        if (old_rrset := old_rrs[key]).intended == () and old_rrset.values:
            yield _change_view(key, replace(old_rrset, values=()), old_rrset.values, wall, reason)


def _change_view(
    key: RRsetKey, rrset: OwnedRRset, old_values: tuple[str, ...], at_wall: float, reason: str
) -> ChangeView:
    addrs = rrset.values
    added_values = [value for value in addrs if value not in old_values]
    withdrawn_values = [value for value in old_values if value not in addrs]
    old_rrset = RRset(key, rrset.ttl, old_values) if old_values else None
    new_rrset = RRset(key, rrset.ttl, addrs) if addrs else None
    description = legacy_text.change_reason(added_values, withdrawn_values, reason)
    change = RRsetChange(key, old_rrset, new_rrset, description, "health")
    # The writer computed the id from the TTL that it requested, not the one that was stored.
    req = replace(change, after=RRset(key, rrset.asked_ttl or rrset.ttl, addrs) if addrs else None)
    view_id = change_id(rrset.zone, req)
    view = build_change_view(view_id, rrset.zone, change, "applied", at_wall, applied_wall=at_wall)
    return replace(view, proxied=True) if rrset.proxied is True else view
