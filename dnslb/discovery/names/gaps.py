"""Finds what the stored declarations may get wrong while a source cannot be read. No I/O."""

from collections.abc import Sequence

from dnslb.discovery.names.object_index import Readings
from dnslb.model.balancers.discovered_names import (
    DeclaredNames,
    SourceGaps,
    source_id,
)


def find_gaps(
    failed_sources: Sequence[str], readings: Readings, declarations: DeclaredNames
) -> SourceGaps:
    """Return the failed sources, and the stored declarations that ``readings`` no longer has."""
    if not failed_sources:
        return SourceGaps()
    sources_by_id = {source_id(source): source for source in readings}
    listed: set[tuple[str, str, str]] = set()
    invalid = set()
    for source, objects in readings.items():
        for obj in objects:
            listed.update((obj.label, source, h.strip().lower().rstrip(".")) for h in obj.hosts)
            if obj.error and obj.label:  # It keeps its last valid declaration.
                invalid.add((obj.label, source))
    deleted_by_name = {}
    for name, entries in declarations.items():
        origins = (
            (declaration.label, sources_by_id[declaration.source])
            for declaration in entries
            if declaration.source in sources_by_id
        )
        if deleted := tuple(o for o in origins if (*o, name) not in listed and o not in invalid):
            deleted_by_name[name] = deleted
    return SourceGaps(tuple(failed_sources), deleted_by_name)
