"""Gandi's LiveDNS API, as its Go client uses it.

PUT replaces an RRset, POST does not, and TTLs start at 300. Texts are returned in quotes, and the
number of RRsets in a header.
"""

import json
from typing import Any

from tests.doubles.hosted.api import INNER_ZONE, ZONE, Call, Reply
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService, require


class Gandi(RecordService):
    host = "api.gandi.net"
    apex_label = "@"
    ttl_min = 300

    def route(self, call: Call) -> Reply:
        body = json.loads(call.body or "{}")
        match call.method, call.path.replace(f"/{ZONE}", "/ZONE").split("/")[3:]:
            case "GET", ["domains"]:
                return Reply(200, [{"fqdn": ZONE}, {"fqdn": INNER_ZONE}], {"Total-Count": "2"})
            case "GET", ["domains", "ZONE"]:
                return Reply(200, {"fqdn": ZONE})
            case "GET", ["domains", "ZONE", "records"]:
                groups = self.grouped_records()
                page, _ = self.numbered_page(groups, call.query["page"], call.query["per_page"])
                return Reply(200, [*map(_rrset_json, page)], {"Total-Count": str(len(groups))})
            case "POST", ["domains", "ZONE", "records"]:
                require(not self.records_at(body["rrset_name"], body["rrset_type"]), "exists", 409)
                return self._store(body["rrset_name"], body["rrset_type"], body)
            case "PUT", ["domains", "ZONE", "records", label, rtype]:
                return self._store(label, rtype, body)
            case "DELETE", ["domains", "ZONE", "records", label, rtype]:
                require(self.records_at(label, rtype), "no such record", 404)
                self.replace_rrset(label, rtype, 0, ())
                return Reply(204, "")
        return NOT_FOUND_REPLY

    def _store(self, label: str, rtype: str, body: dict[str, Any]) -> Reply:
        require(body["rrset_values"], "no values")
        self.replace_rrset(label, rtype, body["rrset_ttl"], body["rrset_values"])
        return Reply(201, {"message": "DNS Record Created"})


def _rrset_json(records: list[Record]) -> dict[str, Any]:
    first = records[0]
    return {
        "rrset_name": first.name,
        "rrset_type": first.type,
        "rrset_ttl": first.ttl,
        "rrset_values": [f'"{r.bare_value}"' if r.type == "TXT" else r.value for r in records],
    }
