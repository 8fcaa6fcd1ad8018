"""Finds the names at which a primary server could not hold a CNAME.

Other records are detected with update prerequisites, not queries. A query for a name that has a
CNAME returns only the CNAME, and the response for an unused name may come from a wildcard.
"""

from collections.abc import Collection, Iterator
from itertools import batched

from dnslb.model.dns.readiness import Blocker
from dnslb.providers.bind.reader import NAMES_PER_BATCH, ObservedRecords, PrimaryZoneReader
from dnslb.providers.bind.update_messages import Prerequisite
from dnslb.providers.common.cname import cname_conflict

_CNAME_CONFLICT_RTYPES = ("A", "AAAA", "MX", "TXT", "SRV", "HTTPS", "CAA")
"""The record types to look for at a name that already has a CNAME.

Only PowerDNS can have such records, because its database does not enforce that a CNAME stands
alone.
"""


async def find_cname_conflicts(
    reader: PrimaryZoneReader, zone: str, names: Collection[str], rrsets: ObservedRecords
) -> dict[str, Blocker]:
    """Return the reason for each of ``names`` that cannot hold a CNAME. Raises `ProviderError`."""
    conflicts_by_name: dict[str, Blocker] = {}
    unchecked_names: list[str] = []
    for name in sorted(names):
        if conflict := _known_conflict(name, zone, rrsets):
            conflicts_by_name[name] = conflict
        else:
            unchecked_names.append(name)
    rtypes_by_name: dict[str, set[str]] = {}
    for batch in batched(unchecked_names, NAMES_PER_BATCH, strict=False):
        prereqs = [prereq for name in batch for prereq in _cname_only_prerequisites(name, rrsets)]
        failures = await reader.failed_prerequisites(zone, prereqs)
        if failures is None:
            # The server refuses updates, as for a frozen zone. Queries find the common types.
            records = await reader.read_records(zone, dict.fromkeys(batch, _CNAME_CONFLICT_RTYPES))
            failures = [Prerequisite(*key) for key in records.found if records.records(*key).rdatas]
        for prerequisite in failures:
            rtypes_by_name.setdefault(prerequisite.name, set()).add(prerequisite.rtype)
    for name, rtypes in rtypes_by_name.items():
        if conflict := cname_conflict(name, zone, rtypes - {"ANY"} or {"other"}):
            conflicts_by_name[name] = conflict
    return conflicts_by_name


def _known_conflict(name: str, zone: str, records: ObservedRecords) -> Blocker | None:
    """Return a conflict that needs no further request: the apex, a subzone or a DNAME."""
    if reason := records.other_zone_message(name):
        return Blocker(reason, is_conflict=True)
    if (alias_result := records.alias_result(name)) and alias_result.is_from_dname:
        cause = f"{name} is below a DNAME record in {zone}, so the zone does not serve it"
        return Blocker(cause, "delete that record, or remove the name from dnslb", is_conflict=True)
    return cname_conflict(name, zone, ())


def _cname_only_prerequisites(name: str, records: ObservedRecords) -> Iterator[Prerequisite]:
    """Yield prerequisites that hold if ``name`` has no records other than a CNAME."""
    yield from (Prerequisite(name, rtype) for rtype in _CNAME_CONFLICT_RTYPES)
    if not records.alias_result(name):
        yield Prerequisite(name, "ANY")
