"""Words the notes on deleted records, whose absence resolvers cache (RFC 2308)."""

from collections.abc import Iterable

from dnslb.api.text import join_limited
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.grouping import group_pairs

NEGATIVE_TTL_NOTE = "resolvers may remember the record's absence for the zone's negative TTL"


def describe_absent_records(names: Iterable[tuple[str, Iterable[str], Iterable[str]]]) -> list[str]:
    """Return the notes for the A and AAAA records that a command deletes or restores.

    Each of ``names`` comes with its addresses while it has those records, and while it lacks them.
    """
    rtypes_and_names = []
    for name, with_records, without_records in names:
        absent = set(map(rtype_of, with_records)).difference(map(rtype_of, without_records))
        if rtypes := sorted(absent & {"A", "AAAA"}):
            rtypes_and_names.append((" or ".join(rtypes), name))
    return [
        f'resolvers may remember "no {rtypes_text} record" for {join_limited(group, 3)} until the '
        "zone's negative TTL expires"
        for rtypes_text, group in group_pairs(rtypes_and_names).items()
    ]
