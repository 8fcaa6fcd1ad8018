"""Updates bunny.net's records in place, keeps their weights, and detects special ones."""

from collections.abc import Collection
from typing import Any

from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.cname import ADDRESS_RTYPES
from dnslb.providers.common.service_zone import ZoneContents
from dnslb.providers.octodns.adapters.common.adapter import ApiAttributes
from dnslb.providers.octodns.adapters.common.in_place import InPlaceAdapter, RecordFields
from dnslb.providers.octodns.adapters.common.paging import ApiObject
from dnslb.providers.octodns.zone_conversion import SpecialRecord, absolute_name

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
        self._create = self.patch_method(self.client, "record_create", self._create_record)
        self.skip_zone_creation(self.client, "zone")

    def add_hidden_details(
        self, zone: Any, names: Collection[str], contents: ZoneContents
    ) -> ZoneContents:
        for record in self.provider.zone_records(zone):
            if record["Type"] in ADDRESS_RTYPES and record.get("Weight") is not None:
                self.attributes[_key_of(zone.name, record)] = {"Weight": record["Weight"]}
        return contents

    def _create_record(self, zone: str, params: ApiObject) -> Any:
        return self._create(zone, {**params, **self._stored_fields(zone, params)})

    def _stored_fields(self, zone: str, record: ApiObject) -> ApiAttributes:
        """Return the weight that the address of ``record`` last had at its name, if any."""
        return self.attributes_of(*_key_of(zone, record)) or {}

    def edit_record(self, zone: str, record: ApiObject, new_fields: ApiObject) -> None:
        path = f"/dnszone/{self.client._get_zone_id(zone)}/records/{record['Id']}"
        identity = {
            "Id": record["Id"],
            "Name": record["Name"],
            "Type": self.client.RECORD_TYPES[record["Type"]],
        }
        stored_fields = self._stored_fields(zone, record | new_fields)
        self.client._request("POST", path, data=identity | new_fields | dict(stored_fields))

    def _list_records(self, zone: str) -> list[ApiObject]:
        return self.plain_records(self._list_all(zone), _as_special)


def _key_of(zone: str, record: ApiObject) -> tuple[str, str]:
    """Return a record's absolute name and its normalized value."""
    name = absolute_name(record["Name"], zone.removesuffix("."))
    return name, address_of(record["Value"], record["Type"]) or record["Value"]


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
