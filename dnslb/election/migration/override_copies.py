"""Derives the override records from the copies per name that formats 1 and 2 stored.

Releases up to 0.5.0 stored only copies. Later ones stored the records too, in the same commit. If
the two differ, an older leader has changed the copies or dropped the records, so the copies take
precedence.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from operator import attrgetter

from dnslb.model.grouping import group_by, group_pairs
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import ANY_SCOPE, Override, clamp_expiry
from dnslb.model.override_records import (
    Coverage,
    OverrideKey,
    OverrideRecord,
    OverrideRecords,
    top_overrides,
)


@dataclass(frozen=True, slots=True)
class OverrideCopy(Override):
    """An override in one load balancer, with the fields by which earlier leaders extended it."""

    decided_for: tuple[str, ...] = ()
    """The providers of its DNS name that do not inherit it; empty before 0.4.0."""
    address: str = ""
    """The address, if the command named one and had no ``--lb``."""
    covered: tuple[str, ...] = ()
    """The load balancers that the command for ``address`` has reached so far.

    Only one of the command's copies has this list, and none once later names do not inherit it.
    """
    first_checks: tuple[str, ...] = ()
    """See `Coverage.first_checks`."""
    is_stale: bool = False
    """See `Coverage.is_doubted`."""


type Overrides = Mapping[OverrideKey, Override]
type _Copies = Mapping[OverrideKey, OverrideCopy]
_get_common_fields = attrgetter(*(field.name for field in fields(Override)))


def _project(records: OverrideRecords) -> _Copies:
    """Return the copies that a leader stored together with these records."""
    top_by_key = top_overrides(records)
    return {copy.key: copy for record in records for copy in _copies_of(record, top_by_key)}


def _copies_of(record: OverrideRecord, top_by_key: Overrides) -> Iterator[OverrideCopy]:
    pairs = {(c.lb, c.address) for c in record.covered}.union(record.exempt)
    reached_names = tuple(sorted(lb for lb, address in pairs if address == record.selector))
    is_for_address = bool(reached_names) and record.lb == ANY_SCOPE and record.site is None
    # One copy lists the names, for as long as later ones inherit the override.
    listed_names = reached_names if record.reaches_later_names else ()
    providers_by_name = group_pairs(record.providers)
    coverage_by_key = {coverage.key: coverage for coverage in record.covered}
    for override in record.overrides():
        if top_by_key[override.key] != override:
            continue
        coverage = coverage_by_key.get(override.key) or Coverage(*override.key)
        yield replace(
            OverrideCopy(*_get_common_fields(override)),
            decided_for=tuple(providers_by_name.get(plain_name(override.lb), ())),
            address=record.selector if is_for_address else "",
            covered=listed_names,
            first_checks=coverage.first_checks,
            is_stale=coverage.is_doubted,
        )
        listed_names = ()


def reconcile(records: OverrideRecords, stored: Iterable[OverrideCopy]) -> OverrideRecords:
    """Return the records with whatever an older leader has added to the copies or cleared there."""
    expected = _project(records)
    copies = _with_superseded_drains({copy.key: copy for copy in stored})
    copies_by_command = group_by(copies.values(), _command_of)
    claimed_keys: set[OverrideKey] = set()
    results = []
    for record in records:
        keys = {o.key for o in record.overrides() if _command_of(expected[o.key]) == _command_of(o)}
        own_copies = _own_copies(record, keys, copies_by_command, expected)
        claimed_keys.update(copy.key for copy in own_copies)
        # An entry under another command's override has no copy, and lasts while the key has one.
        hidden = [c for c in record.covered if c.key not in keys and c.key in copies]
        is_complete = len(keys) == len(own_copies) and len(keys) + len(hidden) >= len(
            record.covered
        )
        if is_complete and all(copy == expected.get(copy.key) for copy in own_copies):
            results.append(record)
        elif own_copies:
            results += _updated(record, own_copies, hidden)
    new_copies = (copy for copy in copies.values() if copy.key not in claimed_keys)
    for group in group_by(new_copies, _origin_of).values():
        results += _updated(_empty_record(group[0]), group, [])
    return tuple(results)


def _own_copies(
    record: OverrideRecord,
    keys: Collection[OverrideKey],
    copies_by_command: Mapping[tuple[object, ...], Sequence[OverrideCopy]],
    expected: _Copies,
) -> list[OverrideCopy]:
    """Return the record's stored copies: those of ``keys``, and those for later names."""
    return [
        copy
        for copy in copies_by_command.get(_command_of(record), ())
        if copy.key in keys or (copy.address == record.selector and copy.key not in expected)
    ]


def _command_of(entry: Override | OverrideRecord) -> tuple[object, ...]:
    return entry.kind, entry.created_wall, clamp_expiry(entry.expires_wall), entry.by, entry.reason


def _origin_of(copy: OverrideCopy) -> tuple[object, ...]:
    """Return a value that is equal for the copies that belong in one record."""
    return *_command_of(copy), copy.address or (plain_name(copy.lb), copy.endpoint)


def _with_superseded_drains(copies: _Copies) -> _Copies:
    """Mark the drains and force-downs that a release up to 0.4.0 left stored after a force-up.

    Without a match, they count as that release's, and are doubted unless they have their check.
    """
    force_ups = (copy for copy in copies.values() if copy.kind == "force-up" and not copy.match)
    forced_wall = {(copy.lb, copy.target): copy.created_wall for copy in force_ups}
    return {
        key: replace(copy, match="")
        if copy.created_wall < forced_wall.get((copy.lb, copy.target), 0.0)
        else copy
        for key, copy in copies.items()
    }


def _empty_record(copy: OverrideCopy) -> OverrideRecord:
    """Return the record of the command that made ``copy``, as far as the copy shows it."""
    return OverrideRecord(
        kind=copy.kind,
        selector=copy.address or copy.endpoint,
        lb=ANY_SCOPE if copy.address else plain_name(copy.lb),
        reason=copy.reason,
        by=copy.by,
        created_wall=copy.created_wall,
        expires_wall=copy.expires_wall,
        reaches_later_names=copy.lb == ANY_SCOPE and copy.site is None,
    )


def _updated(
    record: OverrideRecord, copies: Sequence[OverrideCopy], hidden: Sequence[Coverage]
) -> Iterator[OverrideRecord]:
    """Yield the record as its ``copies`` describe it; a site's may turn into several."""
    if record.site is not None and not any(copy.site for copy in copies):
        # The older leader cleared the site, but did not know of its former addresses.
        for copy in copies:
            yield from _updated(_empty_record(copy), [copy], [])
        return
    covered = [_to_coverage(copy) for copy in copies if copy.lb != ANY_SCOPE or copy.site]
    covered += hidden
    pairs = {(coverage.lb, coverage.address) for coverage in covered}
    exempt = {(c.lb, c.address) for c in record.covered}.union(record.exempt)
    exempt.update((name, record.selector) for copy in copies for name in copy.covered)
    providers = {(plain_name(copy.lb), name) for copy in copies for name in copy.decided_for}
    undecided_lbs = {copy.lb for copy in copies if not copy.decided_for} - {ANY_SCOPE}
    if any(copy.address for copy in copies):
        is_listed = any(copy.covered for copy in copies)
        record = replace(record, reaches_later_names=is_listed and record.kind != "force-up")
    yield replace(
        record,
        covered=tuple(covered),
        exempt=tuple(sorted(exempt - pairs)),
        providers=tuple(sorted(providers)),
        lbs_without_providers=tuple(sorted(undecided_lbs)),
    )


def _to_coverage(copy: OverrideCopy) -> Coverage:
    return Coverage(
        lb=copy.lb,
        subject=copy.endpoint,
        match=copy.match,
        first_checks=copy.first_checks,
        check=copy.check,
        is_inherited=copy.is_for_later_name,
        is_doubted=copy.is_stale,
    )
