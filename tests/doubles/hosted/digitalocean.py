"""DigitalOcean's API for domain records.

As in its OpenAPI description: single records by id, 20 a page by default and 200 at most, and 422
for an invalid record. TTLs start at 30. A token can be limited to creating and deleting.
"""

import json
from dataclasses import dataclass
from typing import Any

from tests.doubles.hosted.api import INNER_ZONE, ZONE, Call, Reply
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService, require


@dataclass
class DigitalOcean(RecordService):
    provider_name = "digitalocean"
    host = "api.digitalocean.com"
    apex_label = "@"
    ttl_min = 30
    invalid_status = 422
    refusal = Reply(422, {"id": "unprocessable_entity", "message": "no"})
    may_update: bool = True
    """Whether the token has the scope domain:update."""

    def route(self, call: Call) -> Reply:
        body = json.loads(call.body) if call.method in ("POST", "PATCH") else {}
        if body.get("type") == "CNAME":
            require(body["data"].endswith("."), "the target needs a final dot", 422)
        match call.method, call.path.replace(f"/{ZONE}", "/ZONE").split("/")[2:]:
            case "GET", ["domains"]:
                return Reply(200, {"domains": [{"name": ZONE}, {"name": INNER_ZONE}], "links": {}})
            case "GET", ["domains", "ZONE"]:
                return Reply(200, {"domain": {"name": ZONE, "ttl": 1800}})
            case "GET", ["domains", "ZONE", "records"]:
                return self._list_records(call)
            case "POST", ["domains", "ZONE", "records"]:
                record = self.add_record(body["name"], body["type"], body["data"], body["ttl"])
                return Reply(201, {"domain_record": _record_json(record)})
            case "PATCH", ["domains", "ZONE", "records", record_id]:
                require(self.may_update, "the token lacks a scope", 403)
                require(body["type"] == self.record_by_id(record_id).type, "wrong type", 422)
                record = self.edit_record(record_id, body["data"], body["ttl"])
                return Reply(200, {"domain_record": _record_json(record)})
            case "DELETE", ["domains", "ZONE", "records", record_id]:
                self.remove_record(record_id)
                return Reply(204, "")
        return NOT_FOUND_REPLY

    def _list_records(self, call: Call) -> Reply:
        number = int(call.query.get("page", 1))
        size = min(int(call.query.get("per_page", 20)), 200)
        records, page_count = self.numbered_page(self.records, number, size)
        url = f"https://{self.host}{call.path}?per_page={size}&page="
        links = {"pages": {"next": f"{url}{number + 1}", "last": f"{url}{page_count}"}}
        body = {
            "domain_records": [*map(_record_json, records)],
            "links": links if number < page_count else {},
            "meta": {"total": len(self.records)},
        }
        return Reply(200, body)


def _record_json(record: Record) -> dict[str, Any]:
    return {
        "id": record.id,
        "name": record.name,
        "type": record.type,
        "data": record.bare_value,
        "ttl": record.ttl,
    }
