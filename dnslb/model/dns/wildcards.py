"""Finds the wildcard records that cover a name and that creating it would mask (RFC 4592)."""

from collections.abc import Container, Iterable
from dataclasses import dataclass

from dnslb.model.names import ancestors

DNSSEC_RTYPES = frozenset({"RRSIG", "NSEC", "NSEC3"})
"""DNSSEC record types. The name server maintains them itself, so masking them loses nothing."""


@dataclass(frozen=True, slots=True)
class Wildcard:
    """A wildcard that answers for a name which does not exist."""

    owner: str
    """The wildcard's own name, such as ``*.example.org``."""
    rtypes: tuple[str, ...]
    """The record types that exist at the wildcard name, sorted; never empty."""

    def top_ancestor(self, name: str) -> str:
        """Return ``name`` or its ancestor that is directly below the wildcard's parent domain.

        For ``*.example.org`` and ``a.b.example.org``, this is ``b.example.org``. Once a record
        exists at ``name``, the wildcard no longer matches the returned name or any name below it.
        """
        return list(ancestors(name, self.owner.removeprefix("*.")))[-1]

    def lost_rtypes(self, created_rtypes: Iterable[str]) -> list[str]:
        """Return the types that a name loses if it gets records of only ``created_rtypes``."""
        return sorted(set(self.rtypes).difference(created_rtypes))

    def is_adoptable(self, name: str, created_rtypes: Iterable[str]) -> bool:
        """Return whether `adopt-existing` covers giving ``name`` records of ``created_rtypes``.

        It does unless the name would lose a type, or names beside it would stop resolving.
        """
        return self.top_ancestor(name) == name and not self.lost_rtypes(created_rtypes)


def wildcards_above(name: str, zone: str) -> list[str]:
    """Return the wildcard names that could answer for ``name``, the closest first."""
    return [f"*.{ancestor.partition('.')[2]}" for ancestor in ancestors(name, zone)]


def find_wildcards(
    zone: str, names: Iterable[str], records: Iterable[tuple[str, str]]
) -> dict[str, Wildcard]:
    """Return the wildcard that answers for each of ``names``, where one does.

    ``records``: the name and type of every record in the zone.
    """
    types_at: dict[str, set[str]] = {}
    for name, rtype in records:
        types_at.setdefault(name, set()).add(rtype)
    absent_names = [name for name in names if name not in types_at]
    if not any(owner in types_at for name in absent_names for owner in wildcards_above(name, zone)):
        return {}
    # A name without records exists, too, if there are names below it: an empty non-terminal.
    existing_names = {ancestor for owner in types_at for ancestor in ancestors(owner, zone)}
    wildcards_by_name = {}
    for name in absent_names:
        owner = _applicable_wildcard_name(name, zone, existing_names)
        if owner and (served_rtypes := types_at.get(owner, set()) - DNSSEC_RTYPES):
            wildcards_by_name[name] = Wildcard(owner, tuple(sorted(served_rtypes)))
    return wildcards_by_name


def _applicable_wildcard_name(name: str, zone: str, existing_names: Container[str]) -> str | None:
    """Return the only wildcard that may answer: the one at the closest ancestor that exists."""
    new_names = [ancestor for ancestor in ancestors(name, zone) if ancestor not in existing_names]
    return f"*.{new_names[-1].partition('.')[2]}" if new_names else None
