"""Applies a plan to the text of a zone file. No I/O, except in `unloadable_rrset_errors`.

Only the lines of the planned RRsets and the SOA serial may change. If another record inherits its
owner or TTL from a line that would be removed, one of our remaining lines is put there instead. If
none remains, the change is refused: unmanaged text is never modified.
"""

import contextlib
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import accumulate
from typing import NoReturn

from dnslb.errors import PlanRefused, ProviderConflict, ProviderError, ProviderRefusal
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.cname import CNAME, MANAGED_RTYPES
from dnslb.model.dns.readiness import Blocker, WriteBlocked
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey, next_serial
from dnslb.providers.common.cname import cname_conflict, conflict_error, normalize_target
from dnslb.providers.zonefile import disk
from dnslb.providers.zonefile.parser import (
    DEFAULT_TTL,
    NO_TTL,
    IndirectRecord,
    ZoneFileEntry,
    ZoneText,
    parse_line,
    parse_zone_file,
    word_spans,
)

_SIMPLE_RECORD_RE = re.compile(
    r"(?P<head>[^ \t();\"$\\]+[ \t]+(?P<ttl>[0-9]+)[ \t]+(?:IN[ \t]+)?(?:A|AAAA|CNAME)[ \t]+)"
    r"(?P<value>[\w:.-]+)[ \t]*(?:;[^\r\n]*)?\r?\n?",
    re.IGNORECASE,
)

type EntryIndexes = dict[str, list[int]]
"""The indexes into `ZoneText.entries` of each requested name's records."""


class _InheritedOwnerChanged(WriteBlocked):
    """An edit would make an unmanaged record inherit a different owner name."""

    def __init__(self, blocker: Blocker, position: int, owner: str) -> None:
        super().__init__(blocker)
        self.position = position
        self.owner = owner


def locate_entries(zone: ZoneText, names: Collection[str]) -> EntryIndexes:
    """Return the entry indexes of each of ``names``, for which ``zone`` must have been parsed."""
    assert zone.names.issuperset(names)
    indexes_by_name: EntryIndexes = {name: [] for name in names}
    for i, entry in enumerate(zone.entries):
        if entry.owner in indexes_by_name:
            indexes_by_name[entry.owner].append(i)
    return indexes_by_name


def rrsets_of(zone: ZoneText, indexes_by_name: EntryIndexes) -> dict[RRsetKey, RRset]:
    """Return the A, AAAA and CNAME RRsets at the names in ``indexes_by_name``.

    If the records of an RRset have different TTLs, use the same TTL as `named`. Where a name's
    records are spread over the file, that is the RRset's first TTL in the last group of
    consecutive lines.
    """
    values: dict[RRsetKey, set[str]] = {}
    ttls: dict[RRsetKey, int] = {}
    entries = zone.entries
    for positions in indexes_by_name.values():
        keys_in_run: set[RRsetKey] = set()
        run_end = 0
        for position in positions:
            record = entries[position]
            is_apart = keys_in_run and run_end < position
            if is_apart and any(entries[i].kind != "gap" for i in range(run_end, position)):
                keys_in_run.clear()
            run_end = position + 1
            if record.rtype in MANAGED_RTYPES:
                key = RRsetKey(record.owner, record.rtype)
                values.setdefault(key, set()).add(_value_of(record))
                if key not in keys_in_run:
                    ttls[key] = record.ttl
                    keys_in_run.add(key)
    for indirect_record in zone.indirect:
        if indirect_record.owner in indexes_by_name and indirect_record.rtype in MANAGED_RTYPES:
            key = RRsetKey(indirect_record.owner, indirect_record.rtype)
            values.setdefault(key, set()).add(_value_of(indirect_record))
            ttls.setdefault(key, indirect_record.ttl)
    return {k: RRset(k, ttls[k], tuple(sorted(rrset_values))) for k, rrset_values in values.items()}


def _value_of(record: ZoneFileEntry | IndirectRecord) -> str:
    """Return the record's value as an `RRset` holds it."""
    return normalize_target(record.value) if record.rtype == CNAME else record.value


def cnames_of(zone: ZoneText, indexes_by_name: EntryIndexes) -> dict[str, str]:
    """Return the CNAME target of each located name that has one."""
    return {r.owner: r.value for r in _records(zone, indexes_by_name) if r.rtype == "CNAME"}


def _records(zone: ZoneText, indexes: EntryIndexes) -> Iterable[ZoneFileEntry | IndirectRecord]:
    entries = (zone.entries[i] for positions in indexes.values() for i in positions)
    return [*entries, *(record for record in zone.indirect if record.owner in indexes)]


def delegation_above(zone: ZoneText, name: str) -> tuple[str, str] | None:
    """Return the owner and type of the NS or DNAME record that hides ``name``, or None."""
    ancestor = name
    while ancestor != zone.zone and ancestor:
        if (rtype := zone.zone_cuts.get(ancestor)) and not (rtype == "DNAME" and ancestor == name):
            return ancestor, rtype
        ancestor = ancestor.partition(".")[2]
    if name != zone.zone and zone.zone_cuts.get(zone.zone) == "DNAME":
        return zone.zone, "DNAME"
    return None


def serial_of(zone: ZoneText) -> int | None:
    """Return the zone's SOA serial, or None if it is not a plain 32-bit decimal number."""
    text = next(entry.value for entry in zone.entries if entry.rtype == "SOA")
    return int(text) if re.fullmatch(r"[0-9]{1,10}", text) and int(text) < 2**32 else None


def apply_plan(zone: ZoneText, plan: Plan, path: str, floor_serial: int | None = None) -> ZoneText:
    """Return the zone text with ``plan`` applied and the serial raised.

    The new serial is also newer than ``floor_serial``, if that is given. ``path`` is the file's
    path, for messages. Raises `ProviderConflict` if the file differs from what the plan expects,
    and `ProviderRefusal` if unmanaged text would have to change.
    """
    editor = ZoneTextEditor(zone, {change.key.name for change in plan.changes}, path)
    plan.validate(editor.names)
    if plan.zone != zone.zone:
        raise PlanRefused(f"{path} contains the zone {zone.zone}, not {plan.zone}")
    editor.check_file_editable()
    entries = editor.edit(plan.changes).edited_entries()
    return zone._replace(entries=_with_raised_serial(zone, entries, path, floor_serial))


class ZoneTextEditor:
    """Plans edits to the records at ``names`` in a parsed zone file, whose path is ``path``.

    Real writes and the readiness check both use it. Trying a change touches only the surrounding
    lines, so thousands of names can be tried separately.
    """

    def __init__(self, zone: ZoneText, names: Collection[str], path: str) -> None:
        self.zone = zone
        self.names = names
        self.path = path
        self.indexes = locate_entries(zone, names)
        self.rrsets = rrsets_of(zone, self.indexes)
        self.cnames = cnames_of(zone, self.indexes)
        ttl_indexes = (i for i, entry in enumerate(zone.entries) if entry.stated_ttl == DEFAULT_TTL)
        self.default_ttl_index = next(ttl_indexes, len(zone.entries))
        """The index of the entry with the first $TTL directive."""
        self._indirect_sources = {(r.owner, r.rtype): r.source for r in reversed(zone.indirect)}

    def check_file_editable(self) -> None:
        """Raise `ProviderRefusal` if the file is signed, or its serial cannot be incremented."""
        if self.zone.dnssec_rtype:
            raise WriteBlocked(_signed_file_blocker(self.zone.dnssec_rtype, self.path))
        _with_raised_serial(self.zone, self.zone.entries, self.path, None)

    def edit(self, changes: Sequence[RRsetChange]) -> _LineEdits:
        """Plan the line edits for ``changes``. Raises the same errors as `apply_plan`."""
        for change in changes:
            self._check_change(change)
        try:
            return self._plan_line_edits(changes, should_append=False)
        except ProviderRefusal:
            # Retry with the new lines at the end of the file, where no later record can inherit
            # their owner name or TTL.
            return self._plan_line_edits(changes, should_append=True)

    def may_refuse_withdrawal(self, key: RRsetKey) -> bool:
        """Return False if nothing in the file can keep an existing RRset's lines from changing."""
        if key in self._indirect_sources or delegation_above(self.zone, key.name):
            return True
        return self.indexes[key.name][0] <= self._last_inheriting_index

    @cached_property
    def _last_inheriting_index(self) -> int:
        """The index of the last entry that takes its owner or TTL from an earlier one, or -1."""
        entries = enumerate(self.zone.entries)
        indexes = (i for i, e in entries if e.inherited_ttl is not None or e.inherits_owner)
        return max(indexes, default=-1)

    def cname_conflict(self, name: str) -> Blocker | None:
        """Return why ``name`` cannot hold a CNAME, or None if it can."""
        return cname_conflict(name, self.zone.zone, self._rtypes_by_owner[name])

    @cached_property
    def _rtypes_by_owner(self) -> dict[str, set[str]]:
        return _rtypes_by_name(self.zone, self.names)

    def line_of(self, position: int) -> int:
        """Return the line on which the first record of the entry at ``position`` begins."""
        single_entry_zone = self.zone._replace(entries=(self.zone.entries[position],))
        return self._lines_before[position] + single_entry_zone.line_of(0)

    @cached_property
    def _lines_before(self) -> list[int]:
        return [0, *accumulate(entry.text.count("\n") for entry in self.zone.entries)]

    def _check_change(self, change: RRsetChange) -> None:
        key = change.key
        path = self.path
        if self.rrsets.get(key) != change.before:
            raise ProviderConflict(
                f"{key} in {path} has changed since it was read; reading it again"
            )
        if change.after and key.rtype == CNAME and (conflict := self.cname_conflict(key.name)):
            raise conflict_error(conflict, path)
        if change.after and key.rtype != CNAME and key.name in self.cnames:
            raise ProviderConflict(f"{key.name} has become a CNAME in {path}; reading it again")
        if cut := delegation_above(self.zone, key.name):
            cause = (
                f"{key.name} is below the {cut[1]} record of {cut[0]} in {path}, so this zone "
                "does not serve it"
            )
            fix = "delete that record, or remove the name from dnslb"
            raise WriteBlocked(Blocker(cause, fix))
        if (source := self._indirect_sources.get(key)) is not None:
            article, rr_label = ("a", CNAME) if key.rtype == CNAME else ("an", "address")
            cause = f"{article} {rr_label} in {path} comes from {source}, which dnslb cannot edit"
            fix = (
                f"remove the {rr_label} from there, and add it to the zone file as a regular record"
            )
            raise WriteBlocked(Blocker(cause, fix), f"{key} in {path} comes from {source}; {fix}")

    def _plan_line_edits(
        self, changes: Sequence[RRsetChange], *, should_append: bool
    ) -> _LineEdits:
        indexes_by_name = {change.key.name: self.indexes[change.key.name] for change in changes}
        anchors_by_index: dict[int, str] = {}
        while True:
            line_edits = _LineEdits(self, indexes_by_name, append=should_append)
            for change in changes:
                line_edits.change(change, anchors_by_index)
            try:
                line_edits.preserve_inheritance()
                return line_edits
            except _InheritedOwnerChanged as error:
                if error.position in anchors_by_index:
                    raise
                anchors_by_index[error.position] = error.owner


def _signed_file_blocker(rtype: str, path: str) -> Blocker:
    """Return the blocker for a file signed by `dnssec-signzone` or written back by Knot."""
    return Blocker(
        f"{path} is signed (it has {rtype} records), and editing it would invalidate the "
        "signatures",
        'use provider = "bind" (dynamic updates). Alternatively, restore the unsigned file '
        "and let the name server sign the zone without rewriting the file. For BIND, set "
        '"inline-signing yes". For Knot, set "zonefile-sync: -1", "zonefile-load: '
        'difference-no-serial" and "journal-content: all"',
    )


class _LineEdits:
    """The planned line edits for one zone file, by entry index.

    A line can be inserted ``before`` or ``after`` an entry, replace it (``instead``, where None
    deletes it), or be appended to the file (``tail_entries``).
    """

    def __init__(self, editor: ZoneTextEditor, indexes: EntryIndexes, *, append: bool) -> None:
        self.zone = editor.zone
        self.entry_indexes_by_name = indexes
        self.path = editor.path
        self.should_append = append
        self.before: dict[int, ZoneFileEntry] = {}
        self.replacements_by_index: dict[int, ZoneFileEntry | None] = {}
        self.after: dict[int, list[ZoneFileEntry]] = {}
        self.tail_entries: list[ZoneFileEntry] = []
        self._line_of = editor.line_of
        self._default_ttl_index = editor.default_ttl_index
        self._replaced_ranges: list[tuple[int, int, list[ZoneFileEntry]]] = []
        """The result of `preserve_inheritance`: ranges of entry indexes, each with its replacement
        entries.
        """

    def change(self, change: RRsetChange, anchors: Mapping[int, str]) -> None:
        """Plan the line edits for one RRset change.

        Lines that are already correct are kept, lines of removed values are reused for new values,
        and any remaining values get new lines.
        """
        key = change.key
        new_rrset = change.after
        entries = self.zone.entries
        siblings = self.entry_indexes_by_name[change.key.name]
        rrset_indexes = [i for i in siblings if entries[i].rtype == key.rtype]
        values_to_add = list(new_rrset.values) if new_rrset else []
        ttl = new_rrset.ttl if new_rrset else 0
        kept_records: list[tuple[int, str]] = []
        free_indexes: list[int] = []
        for i in rrset_indexes:
            value = _value_of(entries[i])
            if value in values_to_add and entries[i].ttl == ttl:
                values_to_add.remove(value)
                kept_records.append((i, value))
            else:
                free_indexes.append(i)
        for i, owner in anchors.items():
            if owner != key.name or i in self.before or not (values_to_add or kept_records):
                continue
            if not values_to_add:
                moved_index, value = kept_records.pop()
                free_indexes.append(moved_index)
                values_to_add.append(value)
            self.before[i] = self._build_line(i, key, ttl, values_to_add.pop(0))
        self._reuse_lines(free_indexes, key, ttl, values_to_add)
        last_index = None if self.should_append else max(rrset_indexes or siblings, default=None)
        new_entries = [self._build_line(last_index, key, ttl, value) for value in values_to_add]
        if new_entries and last_index is not None:
            self.after.setdefault(last_index, []).extend(new_entries)
        else:
            self.tail_entries += new_entries

    def _reuse_lines(self, slots: Sequence[int], key: RRsetKey, ttl: int, queue: list[str]) -> None:
        """Overwrite the zone file lines in ``slots`` with the values in ``queue``, and delete the
        lines that are left over.

        A line keeps its former value if that value is still needed.
        """
        for i in slots:
            self.replacements_by_index[i] = None
            value = _value_of(self.zone.entries[i])
            if value in queue:
                queue.remove(value)
                self.replacements_by_index[i] = self._build_line(i, key, ttl, value)
        for i in sorted(slots):
            if queue and self.replacements_by_index[i] is None and not self.should_append:
                self.replacements_by_index[i] = self._build_line(i, key, ttl, queue.pop(0))

    def _build_line(
        self, template_index: int | None, key: RRsetKey, ttl: int, value: str, comment: str = ""
    ) -> ZoneFileEntry:
        """Build a record line with explicit owner and TTL, styled like entry ``template_index``."""
        zone = self.zone
        position = len(zone.entries) if template_index is None else template_index
        origin = zone.entries[min(position, len(zone.entries) - 1)].origin
        template = None if template_index is None else zone.entries[template_index]
        is_same_rrset = template and (template.owner, template.rtype) == key
        match = _SIMPLE_RECORD_RE.fullmatch(template.text) if template and is_same_rrset else None
        if match and int(match["ttl"]) == ttl:
            text = match["head"] + value
        else:
            text = f"{_relative_name(key.name, origin)}\t{ttl}\tIN\t{key.rtype}\t{value}"
        text += comment + zone.newline
        stated_ttl = DEFAULT_TTL if position > self._default_ttl_index else ttl
        entry = parse_line(text, origin, zone.zone, self.path)
        if (entry.owner, entry.rtype, entry.ttl, _value_of(entry)) != (*key, ttl, value):
            raise ProviderRefusal(
                f"{self.path} was not changed because of an internal error: the generated "
                f"line {text.strip()!r} does not parse as {key} {value}; please report this bug"
            )
        return entry._replace(stated_ttl=stated_ttl)

    def preserve_inheritance(self) -> None:
        """Ensure that the edits change no record's inherited owner or TTL.

        Address lines at the planned names get an explicit owner and TTL where needed. Other lines
        are never modified; if one would be affected, `ProviderRefusal` is raised.
        """
        next_index = 0
        for position in sorted({*self.before, *self.replacements_by_index, *self.after}):
            if position >= next_index:
                new_entries: list[ZoneFileEntry] = []
                next_index = self._fix_inheritance_from(position, new_entries)
                self._replaced_ranges.append((position, next_index, new_entries))

    def edited_entries(self) -> tuple[ZoneFileEntry, ...]:
        """Return the entries of the new file, after `preserve_inheritance`."""
        entries = self.zone.entries
        new_file_entries: list[ZoneFileEntry] = []
        next_index = 0
        for start, end, new_entries in self._replaced_ranges:
            new_file_entries += entries[next_index:start]
            new_file_entries += new_entries
            next_index = end
        new_file_entries += entries[next_index:]
        for entry in self.tail_entries:
            self._append(new_file_entries, entry)
        return tuple(new_file_entries)

    def _fix_inheritance_from(self, position: int, new_entries: list[ZoneFileEntry]) -> int:
        """Append the entries from ``position`` on to ``new_entries``.

        Any owner name or TTL that they can no longer inherit from the line above is written out.

        Returns the index of the first entry that the edit does not affect.
        """
        entries = self.zone.entries
        owner, ttl = self._inherited_owner_and_ttl(position)
        for i in range(position, len(entries)):
            for candidate in self._entries_at(i):
                entry = self._with_explicit_fields(i, candidate, owner, ttl)
                self._append(new_entries, entry)
                if entry.kind == "record":
                    owner = entry.owner
                ttl = ttl if entry.stated_ttl is None else entry.stated_ttl
            is_edited = i in self.replacements_by_index or i in self.after
            # Stop at the first entry that the edit cannot affect: it is unedited, has its own owner
            # name, and does not inherit a changed TTL. Blocks of unmanaged text qualify, because a
            # block that follows one of our records always starts with an explicit owner.
            states_owner = entries[i].kind != "gap" and not entries[i].inherits_owner
            is_ttl_unaffected = i > self._default_ttl_index or entries[i].stated_ttl is not None
            is_ttl_unaffected = is_ttl_unaffected or entries[i].inherited_ttl == ttl
            if states_owner and is_ttl_unaffected and not is_edited:
                return i + 1
        return len(entries)

    def _entries_at(self, position: int) -> list[ZoneFileEntry]:
        """Return the entries that take the place of the entry at ``position`` after the edits."""
        entries = [self.before[position]] if position in self.before else []
        entry = self.replacements_by_index.get(position, self.zone.entries[position])
        entries += [entry] if entry is not None else []
        return entries + self.after.get(position, [])

    def _inherited_owner_and_ttl(self, position: int) -> tuple[str, int]:
        """Return the owner and TTL that an entry at ``position`` inherits in the original file."""
        owner = None
        ttl = None
        for entry in map(self.zone.entries.__getitem__, range(position - 1, -1, -1)):
            if entry.kind != "gap" and owner is None:
                owner = entry.owner
            if ttl is None:
                ttl = entry.inherited_ttl if entry.stated_ttl is None else entry.stated_ttl
            if owner is not None and ttl is not None:
                break
        return self.zone.zone if owner is None else owner, NO_TTL if ttl is None else ttl

    def _with_explicit_fields(
        self, position: int, entry: ZoneFileEntry, owner: str, ttl: int
    ) -> ZoneFileEntry:
        """Return ``entry``, with its owner name and TTL written out if it would otherwise inherit
        the wrong values from the preceding line.
        """
        has_lost_owner = entry.inherits_owner and entry.owner != owner
        has_lost_ttl = entry.inherited_ttl is not None and entry.inherited_ttl != ttl
        if not (has_lost_owner or has_lost_ttl):
            return entry
        if entry.rtype not in MANAGED_RTYPES or entry.owner not in self.entry_indexes_by_name:
            self._raise_blocked(position, entry, has_lost_owner)
        key = RRsetKey(entry.owner, entry.rtype)
        return self._build_line(position, key, entry.ttl, _value_of(entry), _comment_of(entry.text))

    def _append(self, entries: list[ZoneFileEntry], entry: ZoneFileEntry) -> None:
        if entries and not entries[-1].text.endswith(("\n", "\r")):
            entries[-1] = entries[-1]._replace(text=entries[-1].text + self.zone.newline)
        entries.append(entry)

    def _raise_blocked(self, position: int, entry: ZoneFileEntry, has_lost_owner: bool) -> NoReturn:
        loc = f"{self.path}, line {self._line_of(position)}"
        if has_lost_owner:
            cause = (
                f"{loc}: this {entry.rtype} record inherits its name from a line that dnslb would "
                "remove"
            )
            fix = f"start the line with {entry.owner}. as its explicit name"
            raise _InheritedOwnerChanged(Blocker(cause, fix), position, entry.owner)
        cause = f"{loc}: this record inherits its TTL from a line that dnslb would change"
        fix = "add a $TTL line at the top of the file, or give this record its own TTL"
        raise WriteBlocked(Blocker(cause, fix))


def _relative_name(name: str, origin: str) -> str:
    if name == origin:
        return "@"
    if origin and name.endswith("." + origin):
        return name.removesuffix("." + origin)
    return name + "."


def _comment_of(text: str) -> str:
    """Return the trailing comment of a one-line record, with its leading whitespace."""
    match = re.fullmatch(r"[^;()\"\\\n]*?([ \t]*;[^\r\n]*)\r?\n?", text)
    return match[1] if match else ""


def _with_raised_serial(
    zone: ZoneText, entries: tuple[ZoneFileEntry, ...], path: str, floor_serial: int | None
) -> tuple[ZoneFileEntry, ...]:
    serial = serial_of(zone)
    if serial is None:
        cause = f"{path}: the serial in the SOA record is not a plain number"
        raise WriteBlocked(Blocker(cause, "write it as a decimal number below 4294967296"))
    new_serial = str(next_serial(serial, floor_serial))
    # Name servers accept a repeated SOA record only if all copies are equal.
    return tuple(
        _with_serial(e, new_serial, path) if e.rtype == "SOA" and e.owner == zone.zone else e
        for e in entries
    )


def _with_serial(soa: ZoneFileEntry, new_serial: str, path: str) -> ZoneFileEntry:
    spans = word_spans(soa.text)[0 if soa.inherits_owner else 1 :]
    soa_pos = next(n for n, (a, b) in enumerate(spans) if soa.text[a:b].upper() in ("SOA", "TYPE6"))
    start, end = spans[soa_pos + 3]
    if soa.text[start:end] != soa.value:
        raise ProviderRefusal(f"{path}: the serial in the SOA record was not found")
    text = f"{soa.text[:start]}{new_serial}{soa.text[end:]}"
    return soa._replace(text=text, value=new_serial)


RECORDS_MAX = 100
TYPES_PER_NAME_MAX = 100
_INVALID_HOSTNAME_RECORD_PATTERN = re.compile(
    r"^(?=[^\s;]*_)[^\s;$]+[ \t]+(?:(?:\d\w*|IN)[ \t]+){0,2}(?:A|AAAA)[ \t]",
    re.IGNORECASE | re.MULTILINE,
)
CHECK_NAMES = "check-names"
_MAX_RECORDS = "max-records-per-type"
_LIMIT_COMMENT = "; dnslb: this file had records that {} forbids"
_LIMIT_RE = re.compile(f"^{_LIMIT_COMMENT.format(f'({CHECK_NAMES}|{_MAX_RECORDS})')}", re.MULTILINE)


def unenforced_bind_limits(text: str, changes: Collection[RRsetChange] = ()) -> frozenset[str]:
    """Return the default limits of `named` that this zone's server evidently does not enforce.

    The limits are ``check-names`` and ``max-records-per-type``. The evidence is a record in
    ``text`` that exceeds the limit, a comment left by `with_limit_comments`, or one of ``changes``
    that restores such a record after an external deletion.
    """
    disabled_limits = set(_LIMIT_RE.findall(text))
    restored_keys = (c.key for c in changes if c.cause == "drift" and c.before is None)
    if any(map(_fails_check_names, restored_keys)) or _INVALID_HOSTNAME_RECORD_PATTERN.search(text):
        disabled_limits.add(CHECK_NAMES)
    return frozenset(disabled_limits)


def _fails_check_names(key: RRsetKey) -> bool:
    """Return whether ``check-names`` forbids the RRset: it has addresses at an invalid name."""
    return "_" in key.name and key.rtype != CNAME


def limits_no_longer_exceeded(plan: Plan) -> frozenset[str]:
    """Return the default limits of BIND (check-names, records per type) that an RRset exceeds
    before ``plan`` is applied, but not afterwards.
    """
    limits = set()
    for change in plan.changes:
        old_count, new_count = (len(r.values) if r else 0 for r in (change.before, change.after))
        if _fails_check_names(change.key) and old_count and not new_count:
            limits.add(CHECK_NAMES)
        if old_count > RECORDS_MAX >= new_count:
            limits.add(_MAX_RECORDS)
    return frozenset(limits)


def with_limit_comments(new_text: ZoneText, plan: Plan) -> ZoneText:
    """Append a comment to the file if ``plan`` removes the last records that exceed a default limit
    of BIND, such as ``check-names``.

    Those records were the only evidence that this server does not enforce the limit. The comment
    preserves that evidence, so that dnslb can publish a withdrawn address again.
    """
    cleared_limits = limits_no_longer_exceeded(plan)
    if cleared_limits:
        cleared_limits -= unenforced_bind_limits(new_text.text)
    entries = new_text.entries
    newline = new_text.newline
    for limit in sorted(cleared_limits):
        line_break = "" if entries[-1].text.endswith(("\n", "\r")) else newline
        text = f"{line_break}{_LIMIT_COMMENT.format(limit)}{newline}"
        entries = (*entries, ZoneFileEntry(text, "gap", origin=entries[-1].origin))
    return new_text._replace(entries=entries)


def reject_unloadable_rrset(
    rrset: RRset,
    before: RRset | None,
    text: str,
    path: str,
    changes: Collection[RRsetChange] = (),
    lifted: Collection[str] = (),
) -> None:
    """Raise `ProviderRefusal` if ``rrset`` would stop `named` from loading the zone.

    By default `named` rejects a whole zone that has an address at an invalid host name
    (``check-names``), or more than 100 records of one type at a name (``max-records-per-type``).
    Other servers and settings accept these; see `unenforced_bind_limits`.

    ``text`` is the current content of the file ``path``, which has the RRset ``before``.
    ``changes`` are all planned changes to it. ``lifted`` are the limits that an earlier version of
    the file exceeded.
    """
    name = rrset.key.name
    new_count = len(rrset.values)
    is_invalid_name = _fails_check_names(rrset.key) and before is None and CHECK_NAMES not in lifted
    if is_invalid_name and CHECK_NAMES not in unenforced_bind_limits(text, changes):
        raise ProviderRefusal(
            f"{name} contains an underscore, and by default named refuses to load a zone with "
            "an address at such a name. Choose another name or, if your server has "
            f"'check-names ignore', add the first address record to {path} by hand"
        )
    old_count = 0 if before is None else len(before.values)
    has_too_many = old_count <= RECORDS_MAX < new_count and _MAX_RECORDS not in lifted
    if has_too_many and _MAX_RECORDS not in unenforced_bind_limits(text):
        raise ProviderRefusal(
            f"{rrset.key} would have {new_count} records, and by default named refuses to load a "
            f"zone with more than {RECORDS_MAX} in one RRset. Use fewer addresses. If you have "
            f"raised max-records-per-type, add {RECORDS_MAX + 1} of the records to {path} by "
            "hand: dnslb takes that as proof that the server accepts more"
        )


def reject_too_many_types(
    zone: ZoneText, new_zone: ZoneText, names: Collection[str], path: str
) -> None:
    """Raise `ProviderRefusal` if one of ``names`` would exceed BIND's ``max-types-per-name``.

    If the name already exceeds that limit, the server evidently accepts it.
    """
    if len(new_zone.records) + len(new_zone.indirect) <= TYPES_PER_NAME_MAX:
        return
    types_before = _rtypes_by_name(zone, names)
    types_after = _rtypes_by_name(new_zone, names)
    for name in names:
        old_count = len(types_before[name])
        new_count = len(types_after[name])
        if old_count <= TYPES_PER_NAME_MAX < new_count:
            raise ProviderRefusal(
                f"{name} would have {new_count} record types in {path}, and by default named "
                f"refuses to load a zone with more than {TYPES_PER_NAME_MAX} at one name "
                "(max-types-per-name); choose another name, or delete other records"
            )


def _rtypes_by_name(zone: ZoneText, names: Collection[str]) -> dict[str, set[str]]:
    """Return the record types that exist at each of ``names``."""
    rtypes_by_name: dict[str, set[str]] = {name: set() for name in names}
    for record in _records(zone, locate_entries(zone, names)):
        rtypes_by_name[record.owner].add(record.rtype)
    return rtypes_by_name


def unloadable_rrset_errors(locator: disk.ZoneFileLocator, lb: LoadBalancer) -> Iterator[str]:
    """Yield an error message for each RRset of ``lb`` that `named` would refuse to load.

    This assumes that all endpoints are healthy. The zone file is read only if the result depends on
    it.
    """
    if lb.policy.is_cname:
        # The daemon reports an unreadable directory.
        with contextlib.suppress(ProviderError):
            if conflict := cname_conflict(lb.name, locator.zone_of(lb.name) or "", ()):
                yield str(conflict)
        return
    for rtype in lb.rtypes:
        values = tuple(sorted(a for a in lb.addresses if rtype_of(a) == rtype))
        if not values or not ("_" in lb.name or len(values) > RECORDS_MAX):
            continue
        new_rrset = RRset(RRsetKey(lb.name, rtype), lb.policy.ttl, values)
        old_rrset = None
        text = ""
        path = "the zone file"
        # If the file is unreadable, assume that the server enforces BIND's default limits.
        with contextlib.suppress(ProviderError):
            zone, path = _parse_zone_of(locator, lb.name)
            old_rrset = rrsets_of(zone, locate_entries(zone, {lb.name})).get(new_rrset.key)
            text = zone.text
        try:
            reject_unloadable_rrset(new_rrset, old_rrset, text, path)
        except ProviderRefusal as refusal:
            yield str(refusal)


def _parse_zone_of(locator: disk.ZoneFileLocator, name: str) -> tuple[ZoneText, str]:
    zone = locator.zone_of(name)
    if zone is None:
        raise ProviderRefusal(f"there is no zone file for {name}")
    path = locator.path(zone)
    snapshot, data = disk.read_zone_file(path)
    read_include = disk.make_include_reader(snapshot.path)
    return parse_zone_file(data.decode("latin-1"), zone, str(path), {name}, read_include), str(path)
