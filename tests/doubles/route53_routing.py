"""Applies a Route 53 batch with aliases or routing policies, which moto does not validate.

The fields, their order and their ranges come from botocore's model of the API. The other rules are
those of the API reference for ResourceRecordSet, AliasTarget and ChangeResourceRecordSets.
"""

import functools
from typing import Any
from xml.etree import ElementTree

RecordSet = dict[str, Any]
_POLICIES = ("Weight", "Region", "GeoLocation")
_CONTINENTS = ("AF", "AN", "AS", "EU", "OC", "NA", "SA")
_MOTO_ATTRIBUTES = {
    "Name": "name",
    "Type": "type",
    "SetIdentifier": "set_identifier",
    "Weight": "weight",
    "Region": "region",
    "GeoLocation": "geo_location",
    "TTL": "ttl",
    "ResourceRecords": "records",
    "AliasTarget": "alias_target",
    "HealthCheckId": "health_check_id",
}


class InvalidBatch(Exception):
    """Route 53 would reject the whole batch."""


def has_routed_sets(body: bytes) -> bool:
    return b"<SetIdentifier>" in body or b"<AliasTarget>" in body


def stored_fields(moto_set: Any) -> RecordSet:
    """Return one of moto's record sets with the API's field names."""
    fields = {field: getattr(moto_set, name) for field, name in _MOTO_ATTRIBUTES.items()}
    return {field: value for field, value in fields.items() if value not in (None, [])}


def apply_batch(zone: Any, body: bytes, *, protects_targets: bool = False) -> None:
    """Apply all changes to moto's ``zone``, or none."""
    from moto.route53.models import RecordSet as MotoSet

    sets = [stored_fields(moto_set) for moto_set in zone.rrsets]
    for element in ElementTree.fromstring(body).iterfind("./{*}ChangeBatch/{*}Changes/{*}Change"):
        change = _parse(element, _change_shape())
        rrset = change["ResourceRecordSet"]
        if change["Action"] == "DELETE":
            _require(rrset in sets, "the values of a deleted record set do not match")
            sets.remove(rrset)
        else:
            _check_fields(rrset)
            _check_neighbours(rrset, [other for other in sets if other["Name"] == rrset["Name"]])
            _check_target(rrset, sets, zone)
            sets.append(rrset)
    for rrset in sets if protects_targets else ():
        _check_target(rrset, sets, zone)
    zone.rrsets = [MotoSet(rrset) for rrset in sets]


def _require(condition: object, message: str) -> None:
    if not condition:
        raise InvalidBatch(message)


@functools.cache
def _change_shape() -> Any:
    import botocore.session

    return botocore.session.get_session().get_service_model("route53").shape_for("Change")


def _parse(element: ElementTree.Element, shape: Any) -> Any:
    if shape.type_name == "list":
        return [_parse(child, shape.member)["Value"] for child in element]
    if shape.type_name == "structure":
        tags = [child.tag.rpartition("}")[2] for child in element]
        _require(tags == [tag for tag in shape.members if tag in tags], f"invalid {shape.name}")
        _require({*shape.required_members} <= {*tags}, f"incomplete {shape.name}")
        return {tag: _parse(element[i], shape.members[tag]) for i, tag in enumerate(tags)}
    text = element.text or ""
    if shape.type_name == "boolean":
        _require(text in ("true", "false"), f"invalid {shape.name}")
        return text == "true"
    size = len(text) if shape.type_name == "string" else int(text)
    limits = shape.metadata
    _require(limits.get("min", 0) <= size <= limits.get("max", size), f"invalid {shape.name}")
    _require(text in limits.get("enum", [text]), f"invalid {shape.name}")
    return text if shape.type_name == "string" else size


def _policies(rrset: RecordSet) -> list[str]:
    return [policy for policy in _POLICIES if policy in rrset]


def _check_fields(rrset: RecordSet) -> None:
    content = rrset.keys() & {"AliasTarget", "TTL", "ResourceRecords"}
    _require(content in ({"AliasTarget"}, {"TTL", "ResourceRecords"}), "an alias has no TTL")
    _require(len(_policies(rrset)) == ("SetIdentifier" in rrset), "one policy per SetIdentifier")
    if (location := rrset.get("GeoLocation")) is not None:
        _require(len(location) == 1, "expected a continent or a country")
        _require(location.get("ContinentCode", "EU") in _CONTINENTS, "unknown continent")


def _check_neighbours(rrset: RecordSet, neighbours: list[RecordSet]) -> None:
    rtypes = {other["Type"] for other in (rrset, *neighbours)}
    _require("CNAME" not in rtypes or len(rtypes) == 1, "a CNAME conflicts with other records")
    group = [other for other in neighbours if other["Type"] == rrset["Type"]]
    _require("Weight" not in rrset or len(group) < 100, "too many weighted record sets")
    for other in group:
        _require(_policies(other) == _policies(rrset), "the name has another routing policy")
        _require(other.get("SetIdentifier") != rrset.get("SetIdentifier"), "it already exists")
        for field in rrset.keys() & {"Region", "GeoLocation"}:
            _require(other[field] != rrset[field], f"duplicate {field}")


def _check_target(rrset: RecordSet, sets: list[RecordSet], zone: Any) -> None:
    if (alias := rrset.get("AliasTarget")) is not None:
        _require(alias["HostedZoneId"] == zone.resource_id, "the target is in another zone")
        keys = [(other["Name"], other["Type"]) for other in sets]
        _require((alias["DNSName"], rrset["Type"]) in keys, "the alias target was not found")
