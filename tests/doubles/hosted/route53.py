"""Route 53's API for record sets, with an IAM policy that allows nothing else.

As documented: a batch is atomic, a DELETE must match the record set, a CREATE must not find one,
and a simple record set cannot stand beside one with a SetIdentifier.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from tests.doubles.hosted.api import (
    INNER_ZONE,
    ZONE,
    Call,
    CallRejected,
    FakeHostedApi,
    Reply,
    RRsets,
)


def _to_xml(value: object) -> str:
    if isinstance(value, dict):
        return "".join(f"<{key}>{_to_xml(child)}</{key}>" for key, child in value.items())
    return "".join(map(_to_xml, value)) if isinstance(value, list) else escape(str(value))


def error(status: int, code: str, message: str) -> Reply:
    return Reply(status, _to_xml({"ErrorResponse": {"Error": {"Code": code, "Message": message}}}))


DENIED_REPLY = error(403, "AccessDenied", "not authorized to perform this action")


@dataclass
class Route53(FakeHostedApi):
    record_sets: list[dict[str, Any]] = field(default_factory=list)
    has_private_twin: bool = False
    refusal = error(400, "InvalidInput", "no")

    def add_routed(self, name: str) -> None:
        self.add(name, "A", 60, ["198.51.100.7"], SetIdentifier="a", Weight="1")

    def add(self, name: str, rtype: str, ttl: int, values: Sequence[str], **fields: str) -> None:
        escaped_name = name.replace("*", r"\052") + "."
        self.record_sets.append(
            {"Name": escaped_name, "Type": rtype, "TTL": ttl, "values": [*values], **fields}
        )

    def put_rrset(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        self.record_sets = [
            rrset
            for rrset in self.record_sets
            if (rrset["Name"], rrset["Type"]) != (f"{name}.", rtype)
        ]
        if values:
            self.add(name, rtype, ttl, values)

    def rrsets(self) -> RRsets:
        return {
            (rrset["Name"][:-1], rrset["Type"]): (rrset["TTL"], sorted(rrset["values"]))
            for rrset in self.record_sets
        }

    def handle(self, call: Call) -> Reply:
        if not call.headers.get("Authorization", "").startswith("AWS4-HMAC-SHA256 Credential="):
            return error(403, "MissingAuthenticationToken", "the request is not signed")
        match call.method, call.path.strip("/").split("/")[1:]:
            case "GET", ["hostedzone"]:
                zones = {"Z": ZONE, "Y": INNER_ZONE}.items()
                zone_listing = [
                    {"Id": f"/hostedzone/{zone_id}", "Name": f"{name}."} for zone_id, name in zones
                ]
                twin = {
                    "Id": "/hostedzone/P",
                    "Name": f"{ZONE}.",
                    "Config": {"PrivateZone": "true"},
                }
                return _listing_reply("HostedZone", zone_listing + [twin] * self.has_private_twin)
            case "GET", ["hostedzone", "Z", "rrset"]:
                return self._list_record_sets(call)
            case "POST", ["hostedzone", "Z", "rrset"] if not self.is_read_only:
                record_sets = list(self.record_sets)
                for change_element in ElementTree.fromstring(call.body).iterfind(".//{*}Change"):
                    _apply_change(record_sets, change_element)
                self.record_sets = record_sets
                change_info = {"Id": "/change/C", "Status": "PENDING"}
                return Reply(200, _to_xml({"Response": {"ChangeInfo": change_info}}))
        return DENIED_REPLY

    def _list_record_sets(self, call: Call) -> Reply:
        keys = [(rrset["Name"], rrset["Type"]) for rrset in self.record_sets]
        offset = keys.index((call.query["name"], call.query["type"])) if "name" in call.query else 0
        page, next_offset = self.page_at(self.record_sets, offset, 300)
        more = {}
        if next_offset:
            name, rtype = keys[next_offset]
            more = {"IsTruncated": "true", "NextRecordName": name, "NextRecordType": rtype}
        return _listing_reply("ResourceRecordSet", [*map(_rrset_fields, page)], **more)


def _apply_change(record_sets: list[dict[str, Any]], change: ElementTree.Element) -> None:
    action, name, rtype, ttl = (
        change.findtext(f".//{{*}}{tag}", "") for tag in ("Action", "Name", "Type", "TTL")
    )
    values = sorted(element.text or "" for element in change.iterfind(".//{*}Value"))
    name = name.replace("*", r"\052")
    existing_sets = [
        rrset for rrset in record_sets if (rrset["Name"], rrset["Type"]) == (name, rtype)
    ]
    matches_existing = [(rrset["TTL"], sorted(rrset["values"])) for rrset in existing_sets] == [
        (int(ttl), values)
    ]
    if any("SetIdentifier" in rrset for rrset in existing_sets):
        raise CallRejected(error(400, "InvalidChangeBatch", "other RRSets have this name and type"))
    if (action == "CREATE" and existing_sets) or (action == "DELETE" and not matches_existing):
        raise CallRejected(error(400, "InvalidChangeBatch", f"cannot {action} {name} {rtype}"))
    record_sets[:] = [rrset for rrset in record_sets if rrset not in existing_sets]
    if action != "DELETE":
        record_sets.append({"Name": name, "Type": rtype, "TTL": int(ttl), "values": values})


def _rrset_fields(rrset: dict[str, Any]) -> dict[str, Any]:
    records = [{"ResourceRecord": {"Value": value}} for value in rrset["values"]]
    return {key: value for key, value in rrset.items() if key != "values"} | {
        "ResourceRecords": records
    }


def _listing_reply(tag: str, items: Sequence[object], **fields: str) -> Reply:
    content = {f"{tag}s": [{tag: item} for item in items], "IsTruncated": "false", "MaxItems": 300}
    return Reply(200, _to_xml({"Response": content | fields}))
