"""Replaces an RRset at Gandi in one call, and rejects an incomplete listing."""

from operator import itemgetter
from typing import Any

from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.adapters.common.paging import ApiObject, Page, read_all_pages

_TYPES_WITH_TARGETS = ("ALIAS", "CNAME", "DNAME", "MX", "NS", "SRV")


class GandiAdapter(Adapter):
    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self._client = octodns_provider._client
        self.patch_method(octodns_provider, "_apply_update", self._replace_rrset)
        self.patch_method(self._client, "zone_records", self._list_rrsets)
        self.skip_zone_creation(self._client, "zone")

    def _replace_rrset(self, change: Any) -> None:
        new = change.new
        body = getattr(self.provider, f"_params_for_{new._type}")(new)
        rrset_path = f"{body.pop('rrset_name')}/{body.pop('rrset_type')}"
        zone = new.zone.name.removesuffix(".")
        self._client._request("PUT", f"/livedns/domains/{zone}/records/{rrset_path}", data=body)

    def _list_rrsets(self, zone: str) -> list[ApiObject]:
        page_size = self._client.per_page

        def read_page(number: int, _offset: int) -> Page:
            query = {"page": number, "per_page": page_size}
            response = self._client._request("GET", f"/livedns/domains/{zone}/records", query)
            rrsets = response.json()
            if (total := response.headers.get("Total-Count")) is None:
                return Page(rrsets, None, has_next=len(rrsets) == page_size)
            return Page(rrsets, int(total))

        rrsets = read_all_pages(zone, read_page, itemgetter("rrset_name", "rrset_type"))
        for rrset in rrsets:
            if rrset["rrset_name"] == "@":
                rrset["rrset_name"] = ""
            if rrset["rrset_type"] in _TYPES_WITH_TARGETS:
                rrset["rrset_values"] = [_absolute(value, zone) for value in rrset["rrset_values"]]
        return rrsets


def _absolute(target: str, zone: str) -> str:
    """Return ``target`` with a final dot; without one it is relative, as in a zone file."""
    if target == "@":
        return f"{zone}."
    return target if target.endswith(".") else f"{target}.{zone}."
