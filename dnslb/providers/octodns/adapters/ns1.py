"""Detects NS1's linked records and filter chains, without the class's extra call for each."""

from functools import partial
from typing import Any

from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.adapters.common.paging import ApiObject
from dnslb.providers.octodns.zone_conversion import SpecialRecord, relative_name


class Ns1Adapter(Adapter):
    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        client = octodns_provider._client
        self._retrieve = self.patch_method(client, "zones_retrieve", self._retrieve_plain_records)

    def _retrieve_plain_records(self, zone: str) -> ApiObject:
        api_zone: ApiObject = self._retrieve(zone)
        records = self.plain_records(api_zone["records"], partial(_as_special, zone))
        return api_zone | {"records": records}


def _as_special(zone: str, record: ApiObject) -> SpecialRecord | None:
    name = relative_name(record["domain"].lower(), zone)
    if record.get("link"):
        return SpecialRecord(name, record["type"], record.get("ttl", 0), "is a linked record")
    if record.get("tier", 1) > 1:
        values = tuple(map(str, record.get("short_answers", ()))) or None
        return SpecialRecord(name, record["type"], record["ttl"], "has a filter chain", values)
    return None
