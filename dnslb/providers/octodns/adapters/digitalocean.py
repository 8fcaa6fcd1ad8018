"""Updates DigitalOcean's records in place, and lists them in fewer calls."""

from operator import itemgetter
from typing import Any

from dnslb.providers.octodns.adapters.common.in_place import InPlaceAdapter, RecordFields
from dnslb.providers.octodns.adapters.common.paging import ApiObject, Page, read_all_pages

PAGE_SIZE_MAX = 200


class DigitalOceanAdapter(InPlaceAdapter):
    fields = RecordFields("id", "name", "type", "data", "ttl")

    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self.patch_method(self.client, "records", self._list_records)
        self.skip_zone_creation(self.client, "domain")

    def edit_record(self, zone: str, record: ApiObject, new_fields: ApiObject) -> None:
        body = {"type": record["type"], **new_fields}
        self.client._request("PATCH", f"/domains/{zone}/records/{record['id']}", data=body)

    def _list_records(self, zone: str) -> list[ApiObject]:
        def read_page(number: int, _offset: int) -> Page:
            query = {"page": number, "per_page": PAGE_SIZE_MAX}
            body = self.client._request("GET", f"/domains/{zone}/records", query).json()
            has_next = "next" in body["links"].get("pages", {})
            return Page(body["domain_records"], body.get("meta", {}).get("total"), has_next)

        records = read_all_pages(zone, read_page, itemgetter("id"))
        # The API writes the apex as "@", both as a name and as a target.
        for record in records:
            if record["name"] == "@":
                record["name"] = ""
            if record["data"] == "@":
                record["data"] = zone
        return records
