"""bunny.net's API for DNS zones.

As documented: a zone comes with all of its records, PUT adds a record, and POST edits one and needs
its id in the body. Types are numbers. A record can be disabled, weighted or smart-routed.
"""

import json
from typing import Any

from tests.doubles.hosted.api import API_TOKEN, INNER_ZONE, ZONE, Call, Reply
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService, require

_NUMBER_BY_TYPE = {"A": 0, "AAAA": 1, "CNAME": 2, "TXT": 3, "PULLZONE": 7, "NS": 12}
_TYPE_BY_NUMBER = {number: rtype for rtype, number in _NUMBER_BY_TYPE.items()}


class Bunny(RecordService):
    host = "api.bunny.net"
    credential = ("AccessKey", API_TOKEN)

    def route(self, call: Call) -> Reply:
        body = json.loads(call.body or "{}")
        match call.method, call.path.split("/")[1:]:
            case "GET", ["dnszone"]:
                zones = [{"Id": 1, "Domain": ZONE}, {"Id": 2, "Domain": INNER_ZONE}]
                return Reply(200, {"Items": zones, "HasMoreItems": False})
            case "GET", ["dnszone", "1"]:
                return Reply(200, {"Id": 1, "Records": [*map(_record_json, self.records)]})
            case "PUT", ["dnszone", "1", "records"]:
                rtype = _TYPE_BY_NUMBER[body["Type"]]
                record = self.add_record(body["Name"], rtype, body["Value"], body["Ttl"])
                record.weight = body.get("Weight", 0)
                return Reply(201, _record_json(record))
            case "POST", ["dnszone", "1", "records", record_id]:
                stored = _record_json(self.record_by_id(record_id))
                require(body.get("Id") == stored["Id"], "the body needs the id")
                for key in ("Name", "Type"):
                    require(body.get(key, stored[key]) == stored[key], f"wrong {key}")
                record = self.edit_record(record_id, body["Value"], body["Ttl"])
                record.weight = body.get("Weight", record.weight)
                return Reply(204, "")
            case "DELETE", ["dnszone", "1", "records", record_id]:
                self.remove_record(record_id)
                return Reply(204, "")
        return NOT_FOUND_REPLY


def _record_json(record: Record) -> dict[str, Any]:
    return {
        "Id": record.id,
        "Name": record.name,
        "Type": _NUMBER_BY_TYPE[record.type],
        "Value": record.bare_value,
        "Ttl": record.ttl,
        "Weight": record.weight,
        "Disabled": record.is_disabled,
        "SmartRoutingType": int(record.is_routed),
        "MonitorType": 0,
        "Accelerated": False,
    }
