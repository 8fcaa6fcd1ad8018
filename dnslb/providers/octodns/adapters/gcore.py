"""Detects Gcore's dynamic RRsets and disabled records, which the class hides or takes for plain."""

from __future__ import annotations

from functools import partial
from operator import itemgetter
from typing import Any

from dnslb.providers.octodns.adapters.adapter import Adapter
from dnslb.providers.octodns.adapters.paging import ApiObject, Page, read_all_pages
from dnslb.providers.octodns.zone_conversion import SpecialRecord, relative_name


class GcoreAdapter(Adapter):
    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self._client = octodns_provider._client
        self.patch_method(self._client, "zone_records", self._list_rrsets)
        self.skip_zone_creation(self._client, "zone")

    def _list_rrsets(self, zone: str) -> list[ApiObject]:
        url = self._client._build_url(self._client._api_url, "zones", zone, "rrsets")

        def read_page(_number: int, offset: int) -> Page:
            query = {"all": "true", "offset": offset or None}
            body = self._client._request("GET", url, params=query).json()
            return Page(body["rrsets"], body.get("total_amount"))

        all_rrsets = read_all_pages(zone, read_page, itemgetter("name", "type"))
        rrsets = self.plain_records(all_rrsets, partial(_as_special, zone))
        # The class would skip an RRset whose list of filters is empty.
        return [rrset | {"filters": None} for rrset in rrsets]


def _as_special(zone: str, rrset: ApiObject) -> SpecialRecord | None:
    name = relative_name(rrset["name"].lower().removesuffix("."), zone)
    rtype = rrset["type"].upper()
    ttl = rrset.get("ttl") or 0
    records = rrset.get("resource_records") or []
    enabled_records = [record for record in records if record.get("enabled", True)]
    values = tuple(" ".join(map(str, record["content"])) for record in enabled_records)
    if rrset.get("filters") or rrset.get("pickers"):
        return SpecialRecord(name, rtype, ttl, "is a dynamic RRset", values)
    if len(enabled_records) < len(records):
        return SpecialRecord.disabled(name, rtype, ttl, values)
    return None
