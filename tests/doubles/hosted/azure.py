"""Azure DNS and its login service, for an account that has only DNS permissions.

As documented: PUT replaces a record set, a listing has 100 a page and links to the next, and an
alias has a target resource instead of records. Traffic Manager profiles may not be read.
"""

import json
from typing import Any

from tests.doubles.hosted.api import API_TOKEN, INNER_ZONE, ZONE, Call, Reply
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService, require

_FIELDS_BY_TYPE = {
    "A": ("ARecords", "ipv4Address"),
    "AAAA": ("AAAARecords", "ipv6Address"),
    "NS": ("NSRecords", "nsdname"),
}
_ALIAS_TARGET = "/subscriptions/s/resourceGroups/g/providers/Microsoft.Network/publicIPAddresses/ip"


class Azure(RecordService):
    host = "management.azure.com"
    login_host = "login.microsoftonline.com"
    apex_label = "@"

    def handle(self, call: Call) -> Reply:
        tenant_url = f"https://{self.login_host}/tenant"
        if call.path == "/tenant/v2.0/.well-known/openid-configuration":
            endpoints = {
                "issuer": f"{tenant_url}/v2.0",
                "authorization_endpoint": f"{tenant_url}/oauth2/v2.0/authorize",
                "token_endpoint": f"{tenant_url}/oauth2/v2.0/token",
            }
            return Reply(200, endpoints)
        if call.path == "/tenant/oauth2/v2.0/token":
            return Reply(
                200, {"access_token": API_TOKEN, "expires_in": 3599, "token_type": "Bearer"}
            )
        return super().handle(call)

    def route(self, call: Call) -> Reply:
        path = call.path.replace(f"/{ZONE}", "/ZONE", 1).split("/")[7:]
        require(path[0] == "dnsZones", "AuthorizationFailed", 403)
        match call.method, path[1:]:
            case "GET", []:
                zones = [{"name": name, "location": "global"} for name in (ZONE, INNER_ZONE)]
                return Reply(200, {"value": zones})
            case "GET", ["ZONE", "recordsets"]:
                size = call.query.get("$top", 100)
                page, offset = self.page_at(
                    self.grouped_records(), call.query.get("$skipToken"), size
                )
                link = f"https://{self.host}{call.path}?$top={size}&$skipToken={offset}"
                rrsets = [*map(_rrset_json, page)]
                return Reply(200, {"value": rrsets, "nextLink": link if offset else None})
            case "PUT", ["ZONE", rtype, label]:
                properties = json.loads(call.body)["properties"]
                self.replace_rrset(label, rtype, properties["TTL"], _values(rtype, properties))
                return Reply(200, _rrset_json(self.records_at(label, rtype)))
            case "DELETE", ["ZONE", rtype, label]:
                self.replace_rrset(label, rtype, 0, ())
                return Reply(200, "")
        return NOT_FOUND_REPLY


def _values(rtype: str, properties: dict[str, Any]) -> list[str]:
    if rtype == "CNAME":
        return [properties["CNAMERecord"]["cname"]]
    if rtype == "TXT":
        return ["".join(record["value"]) for record in properties["TXTRecords"]]
    list_key, value_key = _FIELDS_BY_TYPE[rtype]
    return [record[value_key] for record in properties[list_key]]


def _rrset_json(records: list[Record]) -> dict[str, Any]:
    first = records[0]
    properties: dict[str, Any] = {"TTL": first.ttl, "targetResource": {}}
    if first.is_routed:
        properties["targetResource"] = {"id": _ALIAS_TARGET}
    elif first.type == "CNAME":
        properties["CNAMERecord"] = {"cname": first.value}
    elif first.type == "TXT":
        properties["TXTRecords"] = [{"value": [record.bare_value]} for record in records]
    else:
        list_key, value_key = _FIELDS_BY_TYPE[first.type]
        properties[list_key] = [{value_key: record.value} for record in records]
    resource_type = f"Microsoft.Network/dnszones/{first.type}"
    return {"name": first.name, "type": resource_type, "properties": properties}
