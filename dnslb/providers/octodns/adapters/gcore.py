"""Detects Gcore's dynamic RRsets and disabled records, and finds the minimum TTL of the plan."""

from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial
from operator import itemgetter
from typing import Any

from dnslb.providers.common.service_zone import ZoneContents
from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.adapters.common.paging import ApiObject, Page, read_all_pages
from dnslb.providers.octodns.minimum_ttls import GCORE_TTL_MINS_S
from dnslb.providers.octodns.zone_conversion import SpecialRecord, relative_name


class GcoreAdapter(Adapter):
    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self._client = octodns_provider._client
        self.patch_method(self._client, "zone_records", self._list_rrsets)
        self.skip_zone_creation(self._client, "zone")
        for method_name in ("record_create", "record_update"):
            write = partial(_write_with_allowed_ttl, getattr(self._client, method_name))
            self.patch_method(self._client, method_name, write)

    def add_hidden_details(
        self, zone: Any, names: Collection[str], contents: ZoneContents
    ) -> ZoneContents:
        """Assume the free plan's minimum TTL, unless a record shows that the plan allows less."""
        ttls = [record.ttl for record in zone.records if record.ttl]
        lowest_ttl = min(ttls, default=max(GCORE_TTL_MINS_S))
        return replace(contents, ttl_min=max(ttl for ttl in GCORE_TTL_MINS_S if ttl <= lowest_ttl))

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


def _write_with_allowed_ttl(
    write: Callable[..., Any], zone: str, name: str, rtype: str, body: ApiObject
) -> Any:
    """Write an RRset, and try the minimum of the next cheaper plan whenever its TTL is refused."""
    for higher_ttl in [ttl for ttl in GCORE_TTL_MINS_S if ttl > body["ttl"]]:
        try:
            return write(zone, name, rtype, body)
        except Exception as error:
            if type(error).__name__ != "GCoreClientBadRequest" or "ttl" not in str(error).lower():
                raise
        body = body | {"ttl": higher_ttl}
    return write(zone, name, rtype, body)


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
