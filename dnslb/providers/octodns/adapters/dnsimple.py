"""Updates DNSimple's records in place, and detects its regional, URL and POOL records."""

from operator import itemgetter
from typing import Any

from dnslb.providers.octodns.adapters.common.in_place import InPlaceAdapter, RecordFields
from dnslb.providers.octodns.adapters.common.paging import ApiObject, Page, read_all_pages
from dnslb.providers.octodns.zone_conversion import SpecialRecord

PAGE_SIZE_MAX = 100
_ADDRESS_SOURCE_TYPES = ("URL", "POOL")
"""DNSimple's own record types that answer address queries, and that the class ignores."""


class DnsimpleAdapter(InPlaceAdapter):
    fields = RecordFields("id", "name", "type", "content", "ttl")

    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self.patch_method(self.client, "records", self._list_records)
        self.skip_zone_creation(self.client, "zone")

    def edit_record(self, zone: str, record: ApiObject, new_fields: ApiObject) -> None:
        self.client._request("PATCH", f"/zones/{zone}/records/{record['id']}", data=new_fields)

    def _list_records(self, zone: str) -> list[ApiObject]:
        def read_page(number: int, _offset: int) -> Page:
            query = {"page": number, "per_page": PAGE_SIZE_MAX}
            body = self.client._request("GET", f"/zones/{zone}/records", query).json()
            paging = body["pagination"]
            return Page(body["data"], paging.get("total_entries"), number < paging["total_pages"])

        return self.plain_records(read_all_pages(zone, read_page, itemgetter("id")), _as_special)


def _as_special(record: ApiObject) -> SpecialRecord | None:
    name = record["name"]
    rtype = record["type"]
    if rtype in _ADDRESS_SOURCE_TYPES:
        return SpecialRecord(name, "A", record["ttl"], f"is served by a {rtype} record")
    if set(record.get("regions") or ()) - {"global"}:
        return SpecialRecord(name, rtype, record["ttl"], "is regional", (record["content"],))
    return None
