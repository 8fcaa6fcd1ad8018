"""The rules for CNAME records that all providers share. No I/O.

A CNAME must be the only record at its name (RFC 1034 3.6.2). BIND and Knot report success for an
update that breaks this rule and ignore part of it, so providers check the name beforehand.
"""

from collections.abc import Callable, Collection, Iterable, Mapping

from dnslb.errors import ProviderConflict
from dnslb.model.cname import ADDRESS_RTYPES, CNAME
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import RRsetKey
from dnslb.model.dns.wildcards import DNSSEC_RTYPES

TYPES_ALLOWED_WITH_CNAME = DNSSEC_RTYPES | {CNAME, "KEY", "SIG", "NXT"}
"""The CNAME itself, and the DNSSEC types that may share its name (RFC 4035 2.5, RFC 2181 10.1)."""


def normalize_target(text: str) -> str:
    """Return the target of an existing CNAME in canonical form, without validating it."""
    return f"{text.lower().removesuffix('.')}."


def cname_names(configured_keys: Iterable[RRsetKey]) -> frozenset[str]:
    """Return the names at which a load balancer publishes a CNAME."""
    return frozenset(key.name for key in configured_keys if key.rtype == CNAME)


def cname_conflict(name: str, zone: str, rtypes: Iterable[str]) -> Blocker | None:
    """Return why ``name``, which has records of ``rtypes``, cannot hold a CNAME; else None."""
    if name == zone:
        cause = f"{name} is the apex of its zone, where DNS does not allow a CNAME"
        fix = f"use a name inside the zone, such as www.{zone}, or publish addresses instead"
        return Blocker(cause, fix, is_conflict=True)
    return other_records_conflict(name, rtypes)


def other_records_conflict(name: str, rtypes: Iterable[str]) -> Blocker | None:
    """Return why a CNAME cannot coexist with the records of ``rtypes`` at ``name``; else None."""
    clashes = sorted(set(rtypes) - TYPES_ALLOWED_WITH_CNAME)
    if not clashes:
        return None
    fix = "delete those records, or use another name"
    if set(clashes) <= set(ADDRESS_RTYPES):
        fix = (
            "manually replace those records with a CNAME to one of the configured targets; "
            "dnslb never changes the record type of a name"
        )
    rtypes_text = " and ".join(clashes)
    cause = f"{name} has {rtypes_text} records, and a CNAME cannot coexist with other records"
    return Blocker(cause, fix, is_conflict=True)


def conflict_error(conflict: Blocker, zone: str) -> ProviderConflict:
    """Return the error for a CNAME write that ``conflict`` prevents.

    It is a `ProviderConflict`, which makes dnslb read the zone again.
    """
    return ProviderConflict(f"nothing was written to {zone}: {conflict}")


def with_cname_blockers(
    blockers: Mapping[RRsetKey, Blocker],
    names: Collection[str],
    find_conflict: Callable[[str], Blocker | None],
) -> dict[RRsetKey, Blocker]:
    """Return ``blockers``, adjusted for the ``names`` that dnslb publishes as CNAMEs.

    Each of ``names`` gets at most one blocker, under its CNAME key: the result of
    ``find_conflict``, or else an existing blocker of its CNAME or A records. Blockers of CNAMEs at
    other names are dropped, because dnslb does not manage those CNAMEs.
    """
    new_blockers = {k: b for k, b in blockers.items() if k.rtype != CNAME and k.name not in names}
    for name in names:
        key = RRsetKey(name, CNAME)
        if blocker := find_conflict(name) or blockers.get(key) or blockers.get(RRsetKey(name, "A")):
            new_blockers[key] = blocker
    return new_blockers
