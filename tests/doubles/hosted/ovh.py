"""OVHcloud's API for DNS zones, as octodns-ovh uses it.

A listing has only ids, so each record takes a call of its own. TTLs start at 60.
"""

import json
from typing import Any

from tests.doubles.hosted.api import API_TOKEN, ZONE, Call, Reply
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService


class Ovh(RecordService):
    host = "eu.api.ovh.com"
    credential = ("X-Ovh-Application", API_TOKEN)
    ttl_min = 60

    def route(self, call: Call) -> Reply:
        match call.method, call.path.replace(f"/{ZONE}", "/ZONE").split("/")[2:]:
            case "GET", ["auth", "time"]:
                return Reply(200, 1_800_000_000)
            case "GET", ["domain", "zone", "ZONE", "record"]:
                records = self.records
                if "fieldType" in call.query:
                    records = self.records_at(call.query["subDomain"], call.query["fieldType"])
                return Reply(200, [record.id for record in records])
            case "GET", ["domain", "zone", "ZONE", "record", record_id]:
                return Reply(200, _record_json(self.record_by_id(record_id)))
            case "POST", ["domain", "zone", "ZONE", "record"]:
                body = json.loads(call.body)
                new = self.add_record(
                    body["subDomain"], body["fieldType"], body["target"], body["ttl"]
                )
                return Reply(200, _record_json(new))
            case "DELETE", ["domain", "zone", "ZONE", "record", record_id]:
                self.remove_record(record_id)
                return Reply(200, None)
            case "POST", ["domain", "zone", "ZONE", "refresh"]:
                return Reply(200, None)
        return NOT_FOUND_REPLY


def _record_json(record: Record) -> dict[str, Any]:
    return {
        "id": record.id,
        "subDomain": record.name,
        "fieldType": record.type,
        "target": record.value,
        "ttl": record.ttl,
    }
