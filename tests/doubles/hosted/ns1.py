"""NS1's API for zones and records, as its Python client uses it.

PUT creates a record and POST updates it. A zone's records come in pages that a Link header
connects. A record with a filter chain has a tier above 1.
"""

import json
from typing import Any

from tests.doubles.hosted.api import API_TOKEN, INNER_ZONE, ZONE, Call, Reply
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService, require


class Ns1(RecordService):
    host = "api.nsone.net"
    credential = ("X-NSONE-Key", API_TOKEN)

    def route(self, call: Call) -> Reply:
        match call.method, call.path.replace(f"/{ZONE}", "/ZONE", 1).split("/")[2:]:
            case "GET", ["zones"]:
                return Reply(200, [{"zone": ZONE}, {"zone": INNER_ZONE}])
            case "GET", ["zones", "ZONE"]:
                page, offset = self.page_at(self.grouped_records(), call.query.get("after"), 2500)
                link = f'<https://{self.host}{call.path}?after={offset}>; rel="next"'
                body = {"zone": ZONE, "records": [*map(self._summary_json, page)]}
                return Reply(200, body, {"Link": link} if offset else {})
            case "GET", ["zones", _]:
                return Reply(404, {"message": "zone not found"})
            case (("PUT" | "POST" | "DELETE"), ["zones", "ZONE", name, rtype]):
                label = self.label_of(name)
                if call.method == "PUT":
                    require(not self.records_at(label, rtype), "record already exists")
                else:
                    require(self.records_at(label, rtype), "record not found", 404)
                body = json.loads(call.body or "{}")
                values = [answer["answer"][0] for answer in body.get("answers", ())]
                self.replace_rrset(label, rtype, body.get("ttl", 0), values)
                return Reply(200, body)
        return NOT_FOUND_REPLY

    def _summary_json(self, records: list[Record]) -> dict[str, Any]:
        first = records[0]
        return {
            "domain": self.name_of(first),
            "type": first.type,
            "ttl": first.ttl,
            "tier": 2 if first.is_routed else 1,
            "link": None,
            "short_answers": [record.bare_value for record in records],
        }
