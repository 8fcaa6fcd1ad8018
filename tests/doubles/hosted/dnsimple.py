"""DNSimple's API for zone records.

As documented: single records by id, 30 a page by default and 100 at most, and a PATCH keeps the
fields that it omits. A regional record lists other regions than "global".
"""

import json
from typing import Any

from tests.doubles.hosted.api import INNER_ZONE, ZONE, Call, Reply
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService


class Dnsimple(RecordService):
    host = "api.dnsimple.com"
    ttl_min = 60

    def route(self, call: Call) -> Reply:
        body = json.loads(call.body or "{}")
        match call.method, call.path.replace(f"/{ZONE}", "/ZONE").split("/")[2:]:
            case "GET", ["1", "zones"]:
                zones = [{"name": ZONE}, {"name": INNER_ZONE}]
                return Reply(200, {"data": zones, "pagination": {"total_pages": 1}})
            case "GET", ["1", "zones", "ZONE"]:
                return Reply(200, {"data": {"name": ZONE}})
            case "GET", ["1", "zones", "ZONE", "records"]:
                size = min(int(call.query.get("per_page", 30)), 100)
                records, page_count = self.numbered_page(self.records, call.query.get("page"), size)
                paging = {"total_entries": len(self.records), "total_pages": page_count}
                return Reply(200, {"data": [*map(_record_json, records)], "pagination": paging})
            case "POST", ["1", "zones", "ZONE", "records"]:
                record = self.add_record(body["name"], body["type"], body["content"], body["ttl"])
                return Reply(201, {"data": _record_json(record)})
            case "PATCH", ["1", "zones", "ZONE", "records", record_id]:
                record = self.edit_record(record_id, body["content"], body["ttl"])
                return Reply(200, {"data": _record_json(record)})
            case "DELETE", ["1", "zones", "ZONE", "records", record_id]:
                self.remove_record(record_id)
                return Reply(204, "")
        return NOT_FOUND_REPLY


def _record_json(record: Record) -> dict[str, Any]:
    return {
        "id": record.id,
        "name": record.name,
        "type": record.type,
        "content": record.bare_value,
        "ttl": record.ttl,
        "priority": None,
        "regions": ["AMS"] if record.is_routed else ["global"],
    }
