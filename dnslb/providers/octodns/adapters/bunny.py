"""Updates bunny.net's records in place, and detects those that are more than plain DNS."""

from typing import Any

from dnslb.providers.octodns.adapters.common.in_place import InPlaceAdapter, RecordFields
from dnslb.providers.octodns.adapters.common.paging import ApiObject
from dnslb.providers.octodns.zone_conversion import SpecialRecord

_ADDRESS_SOURCE_BY_TYPE = {
    5: "a redirect",
    6: "a flattened CNAME",
    7: "a pull zone",
    11: "a script",
}
"""bunny.net's own record types that answer address queries, and that the class ignores."""
_FEATURE_BY_FIELD = {
    "SmartRoutingType": "uses smart routing",
    "MonitorType": "is monitored by bunny.net",
    "Accelerated": "is accelerated by the CDN",
}


class BunnyAdapter(InPlaceAdapter):
    fields = RecordFields("Id", "Name", "Type", "Value", "Ttl")

    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self._list_all = self.patch_method(self.client, "zone_records", self._list_records)
        self.skip_zone_creation(self.client, "zone")

    def edit_record(self, zone: str, record: ApiObject, new_fields: ApiObject) -> None:
        path = f"/dnszone/{self.client._get_zone_id(zone)}/records/{record['Id']}"
        identity = {
            "Id": record["Id"],
            "Name": record["Name"],
            "Type": self.client.RECORD_TYPES[record["Type"]],
        }
        self.client._request("POST", path, data=identity | new_fields)

    def _list_records(self, zone: str) -> list[ApiObject]:
        return self.plain_records(self._list_all(zone), _as_special)


def _as_special(record: ApiObject) -> SpecialRecord | None:
    name = record["Name"]
    rtype = record["Type"]
    ttl = record["Ttl"]
    if record.get("Disabled"):
        return SpecialRecord.disabled(name, str(rtype), ttl)
    if rtype in _ADDRESS_SOURCE_BY_TYPE:
        return SpecialRecord(name, "A", ttl, f"is served by {_ADDRESS_SOURCE_BY_TYPE[rtype]}")
    for field, feature in _FEATURE_BY_FIELD.items():
        if record.get(field):
            return SpecialRecord(name, str(rtype), ttl, feature, (record["Value"],))
    return None
