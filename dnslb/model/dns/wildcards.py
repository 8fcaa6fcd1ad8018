"""Finds the wildcard records that cover a name and that creating it would mask (RFC 4592)."""

from __future__ import annotations

from collections.abc import Container, Iterable
from dataclasses import dataclass

from dnslb.model.names import ancestors

SIGNING_TYPES = frozenset({"RRSIG", "NSEC", "NSEC3"})
"""DNSSEC record types. The name server maintains them itself, so masking them loses nothing."""


@dataclass(frozen=True, slots=True)
class Wildcard:
    """A wildcard that answers for a name which does not exist."""

    owner: str
    """The wildcard's own name, such as ``*.example.org``."""
    rtypes: tuple[str, ...]
    """The record types that exist at the wildcard name, sorted; never empty."""

    def branch(self, name: str) -> str:
        """Return ``name`` or its ancestor that is directly below the wildcard's parent domain.

        For ``*.example.org`` and ``a.b.example.org``, this is ``b.example.org``. Once a record
        exists at ``name``, the wildcard no longer matches the returned name or any name below it.
        """
        return list(ancestors(name, self.owner.removeprefix("*.")))[-1]

    def lost_rtypes(self, created: Iterable[str]) -> list[str]:
        """Return the types that a name loses if it gets records of only the ``created`` types."""
        return sorted(set(self.rtypes).difference(created))

    def is_adoptable(self, name: str, created: Iterable[str]) -> bool:
        """Return whether `adopt-existing` covers giving ``name`` records of the ``created`` types.

        It does unless the name would lose a type, or names beside it would stop resolving.
        """
        return self.branch(name) == name and not self.lost_rtypes(created)


def wildcards_above(name: str, zone: str) -> list[str]:
    """Return the wildcard names that could answer for ``name``, the closest first."""
    return [f"*.{above.partition('.')[2]}" for above in ancestors(name, zone)]


def find_wildcards(
    zone: str, names: Iterable[str], records: Iterable[tuple[str, str]]
) -> dict[str, Wildcard]:
    """Return the wildcard that answers for each of ``names``, where one does.

    ``records``: the name and type of every record in the zone.
    """
    rtypes: dict[str, set[str]] = {}
    for name, rtype in records:
        rtypes.setdefault(name, set()).add(rtype)
    absent = [name for name in names if name not in rtypes]
    if not any(owner in rtypes for name in absent for owner in wildcards_above(name, zone)):
        return {}
    # A name without records exists, too, if there are names below it: an empty non-terminal.
    existing = {above for owner in rtypes for above in ancestors(owner, zone)}
    found = {}
    for name in absent:
        owner = _source_of_synthesis(name, zone, existing)
        if owner and (served := rtypes.get(owner, set()) - SIGNING_TYPES):
            found[name] = Wildcard(owner, tuple(sorted(served)))
    return found


def _source_of_synthesis(name: str, zone: str, existing: Container[str]) -> str | None:
    """Return the only wildcard that may answer: the one at the closest ancestor that exists."""
    missing = [above for above in ancestors(name, zone) if above not in existing]
    return f"*.{missing[-1].partition('.')[2]}" if missing else None
