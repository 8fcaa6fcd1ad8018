"""Stores the declarations that wait for a reserved name, so that all members check it. No I/O."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from msgspec.json import encode

from dnslb.discovery.names.admission import Declarations
from dnslb.model.balancers.discovered_names import (
    CLAIMED,
    decode_declarations,
    encode_declarations,
    source_id,
)
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target

CLAIMS_BYTES_MAX = 100_000
"""The room for all claims in the stored state, before compression. The largest are left out."""


def claim_changes(
    claims_by_name: Mapping[str, Declarations],
    stored_targets: DiscoveredTargets,
    reserved_names: Container[str],
    unread_sources: Iterable[str],
) -> dict[str, tuple[Target, ...]]:
    """Return the changes to the stored claims. That of an unread source stays while it may wait."""
    unread_ids = set(map(source_id, unread_sources))
    stored = {key: rows for key, rows in stored_targets.items() if key.startswith(CLAIMED)}
    claims = {CLAIMED + name: encode_declarations(claim) for name, claim in claims_by_name.items()}
    for key, rows in stored.items():
        is_unread = any(entry.source in unread_ids for entry in decode_declarations(rows))
        if is_unread and key.removeprefix(CLAIMED) in reserved_names:
            claims[key] = rows
    wanted: dict[str, tuple[Target, ...]] = dict.fromkeys(stored, ())
    total_bytes = 0
    for size, key in sorted((len(key) + len(encode(rows)), key) for key, rows in claims.items()):
        total_bytes += size
        if total_bytes <= CLAIMS_BYTES_MAX:
            wanted[key] = claims[key]
    return {key: rows for key, rows in wanted.items() if rows != stored.get(key)}
