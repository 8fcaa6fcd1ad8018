"""Decides what to write back after a class has deleted records and failed to recreate them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from dnslb.model.dns.records import RRsetKey
from dnslb.model.names import marker_name
from dnslb.providers.common.service_zone import RRsetEdit, ServiceRecord, ZoneContents


def restoring_edits(
    zone: str, failed_edits: Sequence[RRsetEdit], before: ZoneContents, after: ZoneContents
) -> list[RRsetEdit]:
    """Return the edits that put back the RRsets that ``failed_edits`` have emptied by accident.

    An RRset that still has a record is left alone, because updating it could empty it. Nothing is
    restored if another writer has taken the ownership marker.
    """
    marker_key = RRsetKey(marker_name(zone), "TXT")
    if _values(after.records, marker_key) - _values(before.records, marker_key):
        return []
    return [
        RRsetEdit(
            edit.key,
            old_rrs=(),
            ttl=min(record.ttl for record in edit.old_rrs),
            values=tuple(sorted(_values(edit.old_rrs, edit.key))),
        )
        for edit in failed_edits
        if edit.values and edit.old_rrs and not _values(after.records, edit.key)
    ]


def changed_keys(edits: Sequence[RRsetEdit], after: ZoneContents) -> set[RRsetKey]:
    """Return the RRsets among ``edits`` that no longer have their old values."""
    return {e.key for e in edits if _values(after.records, e.key) != _values(e.old_rrs, e.key)}


def _values(records: Iterable[ServiceRecord], key: RRsetKey) -> set[str]:
    return {record.value for record in records if (record.name, record.rtype) == key}
