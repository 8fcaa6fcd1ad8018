"""Detects Route 53 routing policies, and stops octoDNS from touching Route 53 health checks."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from dnslb.model.readiness import Blocker
from dnslb.providers.octodns.adapters.adapter import Adapter
from dnslb.providers.octodns.http_trace import DENIED
from dnslb.providers.service_zone import ServiceRecord, ZoneContents

_SIMPLE = frozenset({"Name", "Type", "TTL", "ResourceRecords"})
"""The fields of a Route 53 record set with simple routing.

A record set with any other field is treated as special. Listing those other fields instead would go
out of date, because AWS keeps adding more.
"""
_FEATURES = {
    "TrafficPolicyInstanceId": "a traffic policy",
    "Weight": "weighted routing",
    "MultiValueAnswer": "multivalue answer routing",
    "Failover": "failover routing",
    "Region": "latency routing",
    "GeoLocation": "geolocation routing",
    "GeoProximityLocation": "geoproximity routing",
    "CidrRoutingConfig": "IP-based routing",
    "AliasTarget": "an alias target",
    "HealthCheckId": "a Route 53 health check",
}


class Route53Adapter(Adapter):
    timeout_s = 5.0

    def __init__(self, instance: Any) -> None:
        super().__init__(instance)
        # Disable octoDNS's cleanup of Route 53 health checks, which lists all of the account's
        # checks before each address change. Simple record sets have no checks to clean up, and the
        # call needs an extra permission whose absence would go unnoticed until a failover.
        self.patch_method(instance, "_gc_health_checks", lambda record, new: None)

    def add_hidden_details(
        self, zone: Any, names: Collection[str], contents: ZoneContents
    ) -> ZoneContents:
        """Block names with a routing policy, for which octoDNS shows at most one record set."""
        refused, records = dict(contents.refused), list(contents.records)
        for rrset in self.instance._load_records(self.instance._get_zone_id(zone.name)):
            name = _unescaped(rrset["Name"]).rstrip(".").lower()
            is_ours = name in names and rrset["Type"] in ("A", "AAAA", "CNAME")
            if is_ours and (feature := _special_feature(rrset)) is not None:
                refused[name] = Blocker(
                    f"{name} {rrset['Type']} uses {feature}, and dnslb manages only Route 53 "
                    "record sets with simple routing",
                    "replace its record sets with a simple one, or remove the name from the "
                    "configuration",
                )
                # dnslb cannot manage this record set, but clients still receive its addresses, so
                # the status must show them.
                records += (
                    ServiceRecord(name, rrset["Type"], rrset["TTL"], one["Value"])
                    for one in rrset.get("ResourceRecords", ())
                )
        return replace(contents, records=records, refused=refused)

    def is_permanent_error(self, status: int, error: BaseException) -> bool:
        # Check the error code: throttling and PriorRequestNotComplete also return HTTP 400.
        code = getattr(error, "response", {}).get("Error", {}).get("Code")
        return status in DENIED or code in ("InvalidChangeBatch", "InvalidInput")


def _special_feature(rrset: Mapping[str, object]) -> str | None:
    extra = rrset.keys() - _SIMPLE
    known = (feature for field, feature in _FEATURES.items() if field in extra)
    return next(known, ", ".join(sorted(extra)) or None)


def _unescaped(name: str) -> str:
    r"""Decode the octal escapes of Route 53, such as \052 for a wildcard."""
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), name)
