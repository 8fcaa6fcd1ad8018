"""Converts an octoDNS zone object into dnslb's record types. No I/O."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.wildcards import find_wildcards
from dnslb.providers.common.cname import normalize_target
from dnslb.providers.common.service_zone import ServiceRecord, ZoneContents


def to_zone_contents(octo_zone: Any, zone: str, names: Collection[str]) -> ZoneContents:
    """Extract the records at ``names`` from ``octo_zone``, an octodns.zone.Zone."""
    records: list[ServiceRecord] = []
    blockers_by_name: dict[str, Blocker] = {}
    for record in octo_zone.records:
        name, rtype = absolute_name(record.name, zone), str(record._type)
        if name not in names:
            continue
        if getattr(record, "dynamic", None) or getattr(record, "geo", None):
            blockers_by_name[name] = Blocker(
                f"{name} {rtype} is a dynamic record in octoDNS (it has pools or geo rules), "
                "which dnslb will not overwrite",
                "delete that record, or remove the name from dnslb",
            )
        values = normalized_values(record)
        records += [ServiceRecord(name, rtype, int(record.ttl), value) for value in values]
    keys = ((absolute_name(record.name, zone), str(record._type)) for record in octo_zone.records)
    wildcards = find_wildcards(zone, names, keys)
    return ZoneContents(records, len(octo_zone.records), blockers_by_name, wildcards=wildcards)


def absolute_name(short_name: str, zone: str) -> str:
    short_name = short_name.lower()
    return f"{short_name}.{zone}" if short_name else zone


def relative_name(name: str, zone: str) -> str:
    return "" if name == zone else name.removesuffix(f".{zone}")


def normalized_values(record: Any) -> tuple[str, ...]:
    """Return the values of an octoDNS record, normalized and sorted.

    Addresses and CNAME targets are made canonical, and texts lose the quotes that some classes
    leave on them. A vendor-specific record without a value yields its type.
    """
    rtype = str(record._type)
    if rtype == "CNAME":
        return (normalize_target(str(record.value).rstrip(".")),)
    raw_values = getattr(record, "values", None) or (getattr(record, "value", None) or rtype,)
    values = {str(value).strip('"') for value in raw_values}
    return tuple(sorted(address_of(value, rtype) or value for value in values))
