"""Gcore's DNS API, as its Go SDK and DNSControl use it.

POST creates an RRset and PUT replaces it. Each record can be disabled, and a dynamic RRset has
filters. The listing has a total, and continues at an offset.
"""

import json
from typing import Any

from tests.doubles.hosted.api import API_TOKEN, ZONE, Call, Reply
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService, require


class Gcore(RecordService):
    host = "api.gcore.com"
    credential = ("Authorization", f"APIKey {API_TOKEN}")

    def route(self, call: Call) -> Reply:
        match call.method, call.path.replace(f"/{ZONE}", "/ZONE", 1).split("/")[3:]:
            case "GET", ["zones", "ZONE"]:
                return Reply(200, {"name": ZONE})
            case "GET", ["zones", "ZONE", "rrsets"]:
                groups = self.grouped_records()
                page, _ = self.page_at(groups, call.query.get("offset"), self.page_size_max)
                rrsets = [*map(self._rrset_json, page)]
                return Reply(200, {"rrsets": rrsets, "total_amount": len(groups)})
            case (("POST" | "PUT" | "DELETE"), ["zones", "ZONE", name, rtype]):
                label = self.label_of(name)
                if call.method == "POST":
                    require(not self.records_at(label, rtype), "the RRset exists", 409)
                else:
                    require(self.records_at(label, rtype), "no such RRset", 404)
                body = json.loads(call.body or "{}")
                values = [record["content"][0] for record in body.get("resource_records", ())]
                self.replace_rrset(label, rtype, body.get("ttl", 0), values)
                return Reply(200, {})
        return NOT_FOUND_REPLY

    def _rrset_json(self, records: list[Record]) -> dict[str, Any]:
        first = records[0]
        meta = {"continents": ["EU"]} if first.is_routed else {}
        filters = [{"type": "geodns"}, {"type": "default"}, {"type": "first_n"}]
        return {
            "name": self.name_of(first),
            "type": first.type,
            "ttl": first.ttl,
            "filters": filters if first.is_routed else None,
            "resource_records": [
                {"content": [record.bare_value], "enabled": not record.is_disabled, "meta": meta}
                for record in records
            ],
        }
