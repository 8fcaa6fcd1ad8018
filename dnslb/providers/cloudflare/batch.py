"""Translates RRset edits into the operations of Cloudflare's batch API. No I/O.

A batch is one transaction, but its operations reach the name servers one by one, deletions first.
No intermediate state may leave a name without an address, or a proxied name without a proxied
record. A value is therefore replaced by patching its record. Where that is impossible, the
replacement record is added in a separate, earlier batch. No operation ever turns the proxy off.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Any

import msgspec

from dnslb.model.cname import CNAME, MANAGED_RTYPES
from dnslb.providers.cloudflare.api import Record
from dnslb.providers.common.service_zone import RRsetEdit, ServiceRecord

AUTO_TTL = 1
AUTO_TTL_S = 300
"""The API's value for the TTL "Auto", and the TTL that the name servers return for it."""
TTL_S_MIN = 60
ENTERPRISE_TTL_S_MIN = 30
type Fields = dict[str, Any]


@dataclass
class BatchOps:
    """The body of one batch request."""

    deletes: list[Fields] = field(default_factory=list)
    patches: list[Fields] = field(default_factory=list)
    posts: list[Fields] = field(default_factory=list)

    def body(self) -> dict[str, list[Fields]]:
        return {step: operations for step, operations in vars(self).items() if operations}

    def drop_tags(self) -> list[str]:
        """Remove the tags from all operations, and return the names that had any."""
        ops = [operation for operation in (*self.patches, *self.posts) if operation.get("tags")]
        for operation in ops:
            operation["tags"] = []
        return sorted({operation["name"] for operation in ops})


def to_service_record(record: Record, *, is_proxied: bool) -> ServiceRecord:
    """Convert ``record``; ``is_proxied`` says whether any record of its name is proxied."""
    name = record.name
    is_managed = record.type in MANAGED_RTYPES
    ttl = AUTO_TTL_S if record.ttl == AUTO_TTL or (is_proxied and is_managed) else record.ttl
    # Cloudflare splits a long text into several quoted strings.
    value = record.content.replace('" "', "") if record.type == "TXT" else record.content
    attributes = msgspec.json.encode(_attributes(record)).decode() if is_managed else None
    return ServiceRecord(name, record.type, ttl, value, record, attributes)


def api_record(record: ServiceRecord) -> Record:
    assert isinstance(record.raw, Record)
    return record.raw


def _attributes(record: Record) -> Fields:
    """Return the fields of ``record`` that are not at their default, besides ``proxied``."""
    fields = {
        "comment": record.comment,
        "tags": sorted(record.tags or ()),
        "settings": {key: is_on for key, is_on in sorted((record.settings or {}).items()) if is_on},
        "private_routing": record.private_routing,
        "auto_ttl": record.ttl == AUTO_TTL,
    }
    return {key: value for key, value in fields.items() if value}


def patch_of(record: Record, **changes: object) -> Fields:
    """Return a patch of ``record``.

    A patch without ``changes`` serves as a condition: it makes the batch fail if the record is
    gone.
    """
    return {"id": record.id, "name": record.name, "type": record.type, "ttl": record.ttl, **changes}


def replace_txt_records(edit: RRsetEdit, comment: str | None, batch: BatchOps) -> None:
    """Replace TXT records instead of patching them, so that conditions on their old ids fail."""
    batch.deletes += ({"id": api_record(record).id} for record in edit.old_rrs)
    new_fields = {"name": edit.key.name, "type": "TXT", "ttl": max(edit.ttl, TTL_S_MIN)}
    new_fields |= {"comment": comment} if comment else {}
    batch.posts += ({**new_fields, "content": f'"{value}"'} for value in edit.values)


class NameEdit:
    """The edits of one name, whose A, AAAA and CNAME records are ``records``."""

    def __init__(self, edits: Sequence[RRsetEdit], records: Iterable[Record]) -> None:
        self._edits = edits
        self._records = list(records)
        self._is_proxied = any(e.proxied for e in edits) or any(r.proxied for r in self._records)

    def append_ops(self, early_ops: BatchOps, batch: BatchOps, *, may_patch_kept: bool) -> None:
        """Add this name's operations to ``batch``, or to ``early_ops`` if they must apply first.

        If ``may_patch_kept`` is true, a record that stays may get a patch that changes nothing,
        which makes the batch fail if that record is gone.
        """
        ops = BatchOps()
        for edit in self._edits:
            self._add_rrset(edit, ops)
        deleted_ids = {operation["id"] for operation in ops.deletes}
        kept_records = [record for record in self._records if record.id not in deleted_ids]
        if deleted_ids and not kept_records:
            early_ops.posts += ops.posts
            ops.posts = []
        elif deleted_ids:
            # Records of a type that is not edited may belong to someone else.
            edited_rtypes = {edit.key.rtype for edit in self._edits}
            proxy_holder = max(kept_records, key=lambda r: (r.proxied, r.type in edited_rtypes))
            if self._is_proxied and not proxy_holder.proxied:
                # Make the remaining record proxied in the earlier batch. Move its planned patch
                # there too, so that no batch patches the record twice.
                patches = [patch for patch in ops.patches if patch["id"] == proxy_holder.id]
                ops.patches = [patch for patch in ops.patches if patch["id"] != proxy_holder.id]
                early_ops.patches += patches or [patch_of(proxy_holder, proxied=True, ttl=AUTO_TTL)]
            elif may_patch_kept and not ops.patches:
                # Patch the remaining record, in case someone has deleted it (the batch then fails)
                # or turned its proxy off since it was read.
                proxy_fields = {"proxied": True} if proxy_holder.proxied else {}
                ops.patches.append(patch_of(proxy_holder, **proxy_fields))
        batch.deletes += ops.deletes
        batch.patches += ops.patches
        batch.posts += ops.posts

    def _add_rrset(self, edit: RRsetEdit, name_ops: BatchOps) -> None:
        for old_rr in edit.old_rrs:
            record = api_record(old_rr)
            if old_rr.value in edit.values and old_rr.ttl != edit.ttl and not self._is_proxied:
                name_ops.patches.append(patch_of(record, ttl=_api_ttl(edit.ttl, is_auto=False)))
        extras = [api_record(record) for record in edit.old_rrs if record.value not in edit.values]
        extras.sort(key=lambda record: not record.proxied)
        current_values = {record.value for record in edit.old_rrs}
        for rr, value in zip_longest(extras, (v for v in edit.values if v not in current_values)):
            if value is None:
                name_ops.deletes.append({"id": rr.id})
            elif rr is None:
                fields = self._record_fields(edit, value, self._shared_attributes())
                name_ops.posts.append({"name": edit.key.name, "type": edit.key.rtype, **fields})
            else:
                fields = self._record_fields(edit, value, _attributes(rr))
                name_ops.patches.append(patch_of(rr, **_with_removals(_attributes(rr), fields)))

    def _shared_attributes(self) -> Fields:
        """Return the attributes that affect traffic, which a new record takes from its siblings."""
        attrs = {key: value for r in self._records for key, value in _attributes(r).items()}
        return {key: value for key, value in attrs.items() if key not in ("comment", "tags")}

    def _record_fields(self, edit: RRsetEdit, value: str, inherited_fields: Fields) -> Fields:
        """Return the fields for ``value``: its last attributes, else ``inherited_fields``."""
        saved_json = dict(edit.attributes).get(value)
        fields = dict(inherited_fields) if saved_json is None else msgspec.json.decode(saved_json)
        fields["ttl"] = _api_ttl(edit.ttl, is_auto=fields.pop("auto_ttl", False))
        fields["content"] = value.removesuffix(".") if edit.key.rtype == CNAME else value
        if self._is_proxied:
            return fields | {"proxied": True, "ttl": AUTO_TTL}
        fields.pop("private_routing", None)  # Cloudflare allows this only if proxied.
        return fields


def _api_ttl(ttl: int, *, is_auto: bool) -> int:
    if is_auto and ttl == AUTO_TTL_S:
        return AUTO_TTL
    return ttl if ttl >= ENTERPRISE_TTL_S_MIN else TTL_S_MIN


def _with_removals(old_fields: Fields, new: Fields) -> Fields:
    """Return ``new`` plus the fields that remove the attributes which only ``old_fields`` has."""
    empty_values = {"comment": "", "tags": [], "private_routing": False}
    fields = {key: value for key, value in empty_values.items() if key in old_fields} | new
    if "settings" in old_fields:
        fields["settings"] = dict.fromkeys(old_fields["settings"], False) | new.get("settings", {})
    return fields
