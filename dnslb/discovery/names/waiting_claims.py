"""Stores the declarations that wait for a reserved name, so that all members check it. No I/O."""

from collections.abc import Container, Iterable

from msgspec.json import encode

from dnslb.model.balancers.discovered_names import (
    Declarations,
    DeclaredNames,
    source_id,
)

CLAIMS_BYTES_MAX = 100_000
"""The room for all claims in the stored state, before compression. The largest are left out."""


def claim_changes(
    claims_by_name: DeclaredNames,
    stored: DeclaredNames,
    reserved_names: Container[str],
    unread_sources: Iterable[str],
) -> DeclaredNames:
    """Return the changes to the stored claims. That of an unread source stays while it may wait."""
    unread_ids = set(map(source_id, unread_sources))
    kept_claims = {
        name: claim
        for name, claim in stored.items()
        if name in reserved_names and any(entry.source in unread_ids for entry in claim)
    }
    claims = {**claims_by_name, **kept_claims}
    wanted: dict[str, Declarations] = dict.fromkeys(stored, ())
    total_bytes = 0
    for size, name in sorted((len(name) + len(encode(c)), name) for name, c in claims.items()):
        total_bytes += size
        if total_bytes <= CLAIMS_BYTES_MAX:
            wanted[name] = claims[name]
    return {name: claim for name, claim in wanted.items() if claim != stored.get(name)}
