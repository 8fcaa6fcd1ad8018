"""Projects the override records to the copies per name that releases up to 0.5.0 know, and back.

The leader stores the records and their copies in one commit. If they differ, an older leader has
changed the copies or dropped the records, so the copies take precedence.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from dnslb.compat.address_override_encoding import OverrideCopy
from dnslb.model.grouping import group_by, group_pairs
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import ANY_SCOPE, Override
from dnslb.model.override_records import (
    Coverage,
    OverrideKey,
    OverrideRecord,
    OverrideRecords,
    top_overrides,
)
from dnslb.model.state.decision_settings import Settings

Overrides = Mapping[OverrideKey, Override]
_Copies = Mapping[OverrideKey, OverrideCopy]


def to_copies(records: OverrideRecords) -> dict[OverrideKey, Override]:
    """Return the top overrides, with the fields by which older leaders extend them."""
    return {key: copy.simplified() for key, copy in _project(records).items()}


def _project(records: OverrideRecords) -> _Copies:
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
            OverrideCopy.of(override),
            decided_for=tuple(providers_by_name.get(plain_name(override.lb), ())),
            address=record.selector if is_for_address else "",
            covered=listed_names,
            first_checks=coverage.first_checks,
            is_stale=coverage.is_doubted,
        )
        listed_names = ()


def reconcile(
    records: OverrideRecords, stored: Overrides, settings: Settings, owned_names: Collection[str]
) -> OverrideRecords:
    """Return the records with whatever an older leader has added to the copies or cleared there.

    ``owned_names`` has the load balancers with records that dnslb owns, configured or not.
    """
    expected = _project(records)
    copies = _with_superseded_drains({key: OverrideCopy.of(o) for key, o in stored.items()})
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
            results += _updated(record, own_copies, hidden, settings, owned_names)
    new_copies = (copy for copy in copies.values() if copy.key not in claimed_keys)
    for group in group_by(new_copies, _origin_of).values():
        results += _updated(_empty_record(group[0]), group, [], settings, owned_names)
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
    return entry.kind, entry.created_wall, entry.expires_wall, entry.by, entry.reason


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
    record: OverrideRecord,
    copies: Sequence[OverrideCopy],
    hidden: Sequence[Coverage],
    settings: Settings,
    owned_names: Collection[str],
) -> Iterator[OverrideRecord]:
    """Yield the record as its ``copies`` describe it; a site's may turn into several."""
    if record.site is not None and not any(copy.site for copy in copies):
        # The older leader cleared the site, but did not know of its former addresses.
        for copy in copies:
            yield from _updated(_empty_record(copy), [copy], [], settings, owned_names)
        return
    covered = [_to_coverage(copy) for copy in copies if copy.lb != ANY_SCOPE or copy.site]
    covered += hidden
    pairs = {(coverage.lb, coverage.address) for coverage in covered}
    exempt = {(c.lb, c.address) for c in record.covered}.union(record.exempt)
    exempt.update((name, record.selector) for copy in copies for name in copy.covered)
    providers = {pair for copy in copies for pair in _providers_of(copy, settings, owned_names)}
    if any(copy.address for copy in copies):
        is_listed = any(copy.covered for copy in copies)
        record = replace(record, reaches_later_names=is_listed and record.kind != "force-up")
    yield replace(
        record,
        covered=tuple(covered),
        exempt=tuple(sorted(exempt - pairs)),
        providers=tuple(sorted(providers)),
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


def _providers_of(
    copy: OverrideCopy, settings: Settings, owned_names: Collection[str]
) -> list[tuple[str, str]]:
    """Return the copy's DNS name with each provider that must not inherit it."""
    dns_name = plain_name(copy.lb)
    # Releases before 0.4.0 stored no providers, so assume those that have been written to.
    providers = copy.decided_for or [
        settings.provider_of(lb.name).name
        for lb in settings.lbs_by_dns_name.get(dns_name, ())
        if lb.name in owned_names or lb.name == copy.lb
    ]
    return [(dns_name, provider) for provider in providers]
