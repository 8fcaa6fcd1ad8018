"""Unpacks the tables that format 2 stored as if they were discovered endpoints."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from dnslb.election.migration.earlier_state import Row
from dnslb.model.balancers.auto_checks.detected import AutoCheck, AutoChecks, StoredAutoCheck
from dnslb.model.balancers.discovered_names import (
    Declaration,
    Declarations,
    Discovered,
    Tombstone,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.checks.monitor import Protocol

_AUTO_CHECK = "visit://"
_DECLARED = "discover://"
_UNDECLARED = "undeclared://"
_CLAIMED = "claimed://"
_CORDON_MARK = "cordoned:"


class _Target(NamedTuple):
    host: str
    port: int = 0
    protocol: Protocol | None = None
    path: str = ""
    name: str = ""
    address: str = ""
    priority: int = 0
    site: str = ""


_Sources = dict[str, list[_Target]]


def unpack_sources(found: Mapping[str, list[Row]]) -> tuple[Discovered, AutoChecks]:
    """Return the results of discovery and the auto-detected checks in an earlier ``found``."""
    sources = msgspec.convert(found, _Sources)
    prefixes = (_AUTO_CHECK, _DECLARED, _UNDECLARED, _CLAIMED)
    discovered = Discovered(
        endpoints={
            source: tuple(map(_to_target, rows))
            for source, rows in sources.items()
            if not source.startswith(prefixes)
        },
        declarations={name: _to_declarations(rows) for name, rows in _named(sources, _DECLARED)},
        claims={name: _to_declarations(rows) for name, rows in _named(sources, _CLAIMED)},
        tombstones={name: _to_tombstone(*rows) for name, rows in _named(sources, _UNDECLARED)},
    )
    return discovered, {name: _to_auto_check(*rows) for name, rows in _named(sources, _AUTO_CHECK)}


def _named(sources: _Sources, prefix: str) -> Iterator[tuple[str, list[_Target]]]:
    for source, rows in sources.items():
        if source.startswith(prefix):
            yield source.removeprefix(prefix), rows


def _to_target(row: _Target) -> Target:
    target = Target(**row._asdict())
    if row.path.startswith(_CORDON_MARK):
        return target._replace(path="", cordoned_node=row.path.removeprefix(_CORDON_MARK))
    return target


def _to_declarations(rows: Sequence[_Target]) -> Declarations:
    """Each declaration was a row without a host, followed by its own targets."""
    starts = [index for index, row in enumerate(rows) if not row.host]
    declarations = []
    for start, end in zip(starts, [*starts[1:], len(rows)], strict=False):
        header = rows[start]
        source, _, namespace = header.site.partition(" ")
        targets = tuple(map(_to_target, rows[start + 1 : end]))
        declarations.append(Declaration(source, namespace, header.address, header.path, targets))
    return tuple(declarations)


def _to_tombstone(row: _Target) -> Tombstone:
    return Tombstone(domain=row.name, since_wall=int(row.path), needs_approval=bool(row.priority))


def _to_auto_check(header: _Target, *passed: _Target) -> StoredAutoCheck:
    protocol = header.protocol or "https"
    check = AutoCheck(protocol, header.port, status=header.priority, leads_to=header.name)
    passed_addresses = tuple(row.host for row in passed)
    return StoredAutoCheck(check, passed_addresses, redirecting_address=header.address)
