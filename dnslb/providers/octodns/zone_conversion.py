"""Converts an octoDNS zone object into dnslb's record types. No I/O."""

from collections.abc import Collection, Iterable
from typing import Any, NamedTuple

from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.cname import CNAME, MANAGED_RTYPES
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.wildcards import find_wildcards
from dnslb.providers.common.cname import normalize_target
from dnslb.providers.common.service_zone import ServiceRecord, ZoneContents

UNREADABLE = "(unreadable)"
"""Stands in for unknown values, so that their RRset does not look absent."""


class SpecialRecord(NamedTuple):
    """Records that are more than plain DNS data, and that dnslb must therefore not overwrite."""

    name: str
    """The name, relative to the zone."""
    rtype: str
    ttl: int
    trait: str
    """What is special, worded to follow the name and type."""
    values: tuple[str, ...] | None = None
    """The values that clients may receive; None if they are unknown."""
    fix: str = "replace it with plain records, or remove the name from dnslb"

    @classmethod
    def disabled(
        cls, name: str, rtype: str, ttl: int, enabled_values: tuple[str, ...] = ()
    ) -> SpecialRecord:
        fix = "enable or delete that record"
        return cls(name, rtype, ttl, "has a disabled record", enabled_values, fix)


def to_zone_contents(
    octo_zone: Any, zone: str, names: Collection[str], special_records: Iterable[SpecialRecord] = ()
) -> ZoneContents:
    """Extract the records at ``names`` from ``octo_zone``, an octodns.zone.Zone.

    ``special_records`` are those that an adapter has kept from the class.
    """
    records: list[ServiceRecord] = []
    blockers_by_name: dict[str, Blocker] = {}
    keys: list[tuple[str, str]] = []
    specials = list(special_records)
    for record in octo_zone.records:
        name = absolute_name(record.name, zone)
        rtype = str(record._type)
        keys.append((name, rtype))
        if name not in names:
            continue
        if getattr(record, "dynamic", None) or getattr(record, "geo", None):
            blockers_by_name[name] = Blocker(
                f"{name} {rtype} is a dynamic record in octoDNS (it has pools or geo rules), "
                "which dnslb will not overwrite",
                "delete that record, or remove the name from dnslb",
            )
        if rtype in MANAGED_RTYPES and not _raw_values(record):
            trait = "has no values that the octoDNS provider can read"
            specials.append(SpecialRecord(record.name, rtype, int(record.ttl), trait))
        else:
            values = normalized_values(record)
            records += [ServiceRecord(name, rtype, int(record.ttl), value) for value in values]
    for special in specials:
        name = absolute_name(special.name, zone)
        values = (UNREADABLE,) if special.values is None else special.values
        if values:
            keys.append((name, special.rtype))
        if name not in names:
            continue
        for value in values:
            normalized = normalized_value(special.rtype, value)
            records.append(ServiceRecord(name, special.rtype, special.ttl, normalized))
        if special.rtype in MANAGED_RTYPES:
            cause = f"{name} {special.rtype} {special.trait}, so dnslb will not overwrite it"
            blockers_by_name[name] = Blocker(cause, special.fix)
    wildcards = find_wildcards(zone, names, keys)
    return ZoneContents(records, len(keys), blockers_by_name, wildcards=wildcards)


def absolute_name(short_name: str, zone: str) -> str:
    short_name = short_name.lower()
    return f"{short_name}.{zone}" if short_name else zone


def relative_name(name: str, zone: str) -> str:
    return "" if name == zone else name.removesuffix(f".{zone}")


def normalized_values(record: Any) -> tuple[str, ...]:
    """Return the values of an octoDNS record, normalized and sorted.

    A vendor-specific record without a value yields its type.
    """
    rtype = str(record._type)
    raw_values = _raw_values(record) or (rtype,)
    return tuple(sorted({normalized_value(rtype, str(value)) for value in raw_values}))


def normalized_value(rtype: str, value: str) -> str:
    """Make an address or CNAME target canonical, and strip the quotes that some texts have."""
    if rtype == CNAME:
        return normalize_target(value.rstrip("."))
    value = value.strip('"')
    return address_of(value, rtype) or value


def _raw_values(record: Any) -> list[Any]:
    value = getattr(record, "value", None)
    return list(getattr(record, "values", None) or ([value] if value else []))
