"""Scaleway's API for DNS zones, as its Go SDK describes it.

Records come in numbered pages, 20 by default, with their total. A PATCH applies a list of changes,
and TTLs start at 60. An unknown zone is forbidden, as octodns-scaleway expects.
"""

import json
from typing import Any

from tests.doubles.hosted.api import API_TOKEN, ZONE, Call, Reply
from tests.doubles.hosted.record_services import Record, RecordService, require


class Scaleway(RecordService):
    host = "api.scaleway.com"
    credential = ("X-Auth-Token", API_TOKEN)
    ttl_min = 60

    def route(self, call: Call) -> Reply:
        require(call.path == f"/domain/v2beta1/dns-zones/{ZONE}/records", "forbidden", 403)
        if call.method == "GET":
            size = call.query.get("page_size", 20)
            records, _ = self.numbered_page(self.records, call.query.get("page"), size)
            listing = [*map(_record_json, records)]
            return Reply(200, {"records": listing, "total_count": len(self.records)})
        require(call.method == "PATCH", "method not allowed", 405)
        body = json.loads(call.body)
        require(body["disallow_new_zone_creation"], "dnslb must not create zones")
        with self.transaction():
            for change in body["changes"]:
                ((kind, fields),) = change.items()
                if kind in ("set", "delete"):
                    self.replace_rrset(
                        fields["idFields"]["name"], fields["idFields"]["type"], 0, ()
                    )
                for new in fields.get("records", ()):
                    label = new["name"].removeprefix("@")
                    self.add_record(label, new["type"], new["data"], new["ttl"])
        return Reply(200, {"records": []})


def _record_json(record: Record) -> dict[str, Any]:
    views = {"view_config": {"views": [{"subnet": "10.0.0.0/8", "data": "10.0.0.1"}]}}
    return {
        "id": str(record.id),
        "name": record.name,
        "type": record.type,
        "data": f'"{record.bare_value}"' if record.type == "TXT" else record.value,
        "ttl": record.ttl,
        **(views if record.is_routed else {}),
    }
