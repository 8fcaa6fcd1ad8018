"""Finds errors that stop a zone file from loading, using our own parser.

Record data is validated only for addresses, so a file that passes may still be rejected.
"""

import ipaddress
import re
from collections import Counter
from collections.abc import Iterator

from dnslb.providers.zonefile.edit import RECORDS_MAX, TYPES_PER_NAME_MAX
from dnslb.providers.zonefile.parser import ADDRESS_TYPES, ReadInclude, ZoneFileEntry, parse_all

_RTYPE_PATTERN = re.compile(r"[A-Za-z][0-9A-Za-z-]*")
_RTYPES_ALLOWED_WITH_CNAME = frozenset({"CNAME", "RRSIG", "NSEC", "SIG", "KEY", "NXT"})


def find_zone_errors(
    text: str, zone: str, path: str, read_include: ReadInclude | None = None
) -> Iterator[tuple[int, str]]:
    """Yield the line number and reason of each error; the fallback if BIND's tools are missing.

    Raises `ProviderRefusal` if the file cannot be parsed.
    """
    zone_text = parse_all(text, zone, path, read_include)
    cname_owners = {entry.owner for entry in zone_text.entries if entry.rtype == "CNAME"}
    cname_owners |= {record.owner for record in zone_text.indirect if record.rtype == "CNAME"}
    for position, entry in enumerate(zone_text.entries):
        if (reason := _entry_error(entry, cname_owners)) is not None:
            yield zone_text.line_of(position), reason


def find_limit_violations(
    text: str, zone: str, path: str, read_include: ReadInclude | None = None
) -> Iterator[tuple[int, str]]:
    """Yield the line number and reason wherever a name exceeds BIND's record or type limit.

    `named` enforces these limits, but BIND's check tools do not. Raises `ProviderRefusal` if the
    file cannot be parsed.
    """
    if not _may_exceed_limits(text):
        return
    zone_text = parse_all(text, zone, path, read_include)
    values_by_rrset: dict[tuple[str, str], set[str]] = {}
    type_counts: Counter[str] = Counter()
    for position, entry in enumerate(zone_text.entries):
        if entry.kind == "record" and (entry.owner, entry.rtype) not in values_by_rrset:
            type_counts[entry.owner] += 1
            if type_counts[entry.owner] == TYPES_PER_NAME_MAX + 1:
                reason = f"{entry.owner} has more than {TYPES_PER_NAME_MAX} record types"
                yield zone_text.line_of(position), f"{reason} (max-types-per-name)"
        values = values_by_rrset.setdefault((entry.owner, entry.rtype), set())
        if entry.kind == "record" and entry.value not in values:
            values.add(entry.value)
            if len(values) == RECORDS_MAX + 1:
                reason = f"{entry.owner} has more than {RECORDS_MAX} records of type {entry.rtype}"
                yield zone_text.line_of(position), f"{reason} (max-records-per-type)"


def _may_exceed_limits(text: str) -> bool:
    """Return whether any name has over 100 lines, and so might exceed BIND's limits.

    This check is 100 times faster than parsing the file.
    """
    if text.count("\n") < RECORDS_MAX:
        return False
    line_counts: Counter[str] = Counter()
    owner = ""
    for line in text.split("\n"):
        if line[:1].strip():
            owner = line.split(None, 1)[0].lower()
        line_counts[owner] += 1
    return max(line_counts.values()) > RECORDS_MAX


def _entry_error(entry: ZoneFileEntry, cname_owners: set[str]) -> str | None:
    if entry.kind == "others":
        return "this line has no record type and no data"
    if entry.kind == "gap":
        return None
    if not _RTYPE_PATTERN.fullmatch(entry.rtype):
        return f"expected a record type such as A, found {entry.rtype!r}"
    if entry.owner in cname_owners and entry.rtype not in _RTYPES_ALLOWED_WITH_CNAME:
        return f"{entry.owner} has a CNAME and other records"
    if entry.rtype in ADDRESS_TYPES and not entry.value.startswith("\\#"):
        address_class = ipaddress.IPv4Address if entry.rtype == "A" else ipaddress.IPv6Address
        try:
            address_class(entry.value)
        except ValueError:
            return f"{entry.value!r} is not a valid address for an {entry.rtype} record"
        if "_" in entry.owner and not entry.owner.startswith("gc._msdcs."):
            return (
                f"{entry.owner} contains an underscore, so it cannot have an address (check-names)"
            )
    return None
