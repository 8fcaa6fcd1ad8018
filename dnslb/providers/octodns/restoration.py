"""Decides what to write back after a class has deleted records and failed to recreate them."""

from collections.abc import Iterable, Sequence

from dnslb.model.dns.records import RRsetKey
from dnslb.model.names import marker_name
from dnslb.providers.common.service_zone import RRsetEdit, ServiceRecord, ZoneContents


def restoring_edits(
    zone: str,
    failed_edits: Sequence[RRsetEdit],
    before: ZoneContents,
    after: ZoneContents,
    *,
    can_add: bool,
) -> list[RRsetEdit]:
    """Return the records to create, because ``failed_edits`` have deleted them by accident.

    An emptied RRset gets all of its old records back. Any other gets those that were to stay, if
    the class ``can_add`` records to an RRset. Nothing is restored if another writer has taken the
    ownership marker.
    """
    marker_key = RRsetKey(marker_name(zone), "TXT")
    if _values(after.records, marker_key) - _values(before.records, marker_key):
        return []
    edits = []
    for edit in failed_edits:
        lost_values = _values(edit.old_rrs, edit.key)
        if left_values := _values(after.records, edit.key):
            lost_values = lost_values.intersection(edit.values) - left_values if can_add else set()
        if edit.values and lost_values:
            ttl = min(record.ttl for record in edit.old_rrs)
            attributes = tuple((r.value, r.attributes) for r in edit.old_rrs if r.attributes)
            values = tuple(sorted(lost_values))
            edits.append(RRsetEdit(edit.key, (), ttl, values, edit.proxied, attributes))
    return edits


def undoes_everything(
    failed_edits: Sequence[RRsetEdit], after: ZoneContents, restorations: Sequence[RRsetEdit]
) -> bool:
    """Return whether ``restorations`` give each RRset of ``failed_edits`` its old values."""
    restored_by_key = {edit.key: set(edit.values) for edit in restorations}
    return all(
        _values(after.records, edit.key) | restored_by_key.get(edit.key, set())
        == _values(edit.old_rrs, edit.key)
        for edit in failed_edits
    )


def _values(records: Iterable[ServiceRecord], key: RRsetKey) -> set[str]:
    return {record.value for record in records if (record.name, record.rtype) == key}
