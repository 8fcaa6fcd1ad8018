"""Detects Route 53 routing policies, and stops octoDNS from touching Route 53 health checks."""

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from dnslb.providers.common.service_zone import ServiceRecord, ZoneContents
from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.http_trace import DENIED_STATUSES
from dnslb.providers.route53.codec import SIMPLE_FIELDS, unescape_name
from dnslb.providers.route53.routing import routing_blocker


class Route53Adapter(Adapter):
    timeout_s = 5.0

    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        # Disable octoDNS's cleanup of Route 53 health checks, which lists all of the account's
        # checks before each address change. Simple record sets have no checks to clean up, and the
        # call needs an extra permission whose absence would go unnoticed until a failover.
        self.patch_method(octodns_provider, "_gc_health_checks", lambda record, new: None)

    def add_hidden_details(
        self, zone: Any, names: Collection[str], contents: ZoneContents
    ) -> ZoneContents:
        """Block names with a routing policy, for which octoDNS shows at most one record set."""
        blockers_by_name = dict(contents.refused)
        records = list(contents.records)
        for rrset in self.provider._load_records(self.provider._get_zone_id(zone.name)):
            name = unescape_name(rrset["Name"])
            blocker = routing_blocker(name, rrset["Type"], rrset.keys() - SIMPLE_FIELDS)
            if name in names and blocker is not None:
                blockers_by_name[name] = blocker
                # dnslb cannot manage this record set, but clients still receive its addresses, so
                # the status must show them.
                records += (
                    ServiceRecord(name, rrset["Type"], rrset["TTL"], record["Value"])
                    for record in rrset.get("ResourceRecords", ())
                )
        return replace(contents, records=records, refused=blockers_by_name)

    def is_permanent_error(self, status: int, error: BaseException) -> bool:
        # Check the error code: throttling and PriorRequestNotComplete also return HTTP 400.
        error_code = getattr(error, "response", {}).get("Error", {}).get("Code")
        return status in DENIED_STATUSES or error_code in ("InvalidChangeBatch", "InvalidInput")
