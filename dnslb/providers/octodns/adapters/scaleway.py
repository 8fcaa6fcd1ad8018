"""Lists all of a Scaleway zone, of which the class reads only the first 1,000 records."""

from operator import itemgetter
from typing import Any

from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.adapters.common.paging import ApiObject, Page, read_all_pages
from dnslb.providers.octodns.zone_conversion import SpecialRecord

PAGE_SIZE = 1000
_FEATURE_BY_FIELD = {
    "geo_ip_config": "uses Geo IP routing",
    "http_service_config": "has a health check",
    "view_config": "has views",
    "weighted_config": "uses weighted routing",
}


class ScalewayAdapter(Adapter):
    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self._client = octodns_provider._client
        self.patch_method(self._client, "zone_records", self._list_records)

    def _list_records(self, zone: str) -> list[ApiObject]:
        def read_page(number: int, _offset: int) -> Page:
            query = {"page": number, "page_size": PAGE_SIZE}
            body = self._client._request("GET", f"/dns-zones/{zone}/records", query).json()
            return Page(body["records"], body["total_count"])

        return self.plain_records(read_all_pages(zone, read_page, itemgetter("id")), _as_special)


def _as_special(record: ApiObject) -> SpecialRecord | None:
    for field, feature in _FEATURE_BY_FIELD.items():
        if record.get(field):
            values = (record["data"],)
            return SpecialRecord(record["name"], record["type"], record["ttl"], feature, values)
    return None
