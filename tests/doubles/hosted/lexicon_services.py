"""Strict doubles of DNS services that dnslb reaches only through lexicon.

lexicon's classes for them filter differently. Linode's matches every name at the apex, and Hover's
matches substrings. Vultr's matches exactly, but never finds the apex. Hover has no documented API,
so its double follows the requests that lexicon sends.
"""

import json
from typing import Any

from tests.doubles.hosted.api import API_TOKEN, ZONE, Call, Reply, full_name, to_relative_name
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService, require

PAGE_SIZE = 5
"""The number of records per page; small, so that every listing has several."""


class Linode(RecordService):
    provider_name, host, apex_label = "linode", "api.linode.com", ""

    def route(self, call: Call) -> Reply:
        match call.method, call.path.split("/")[1:]:
            case "GET", ["v4", "domains"]:
                matches_zone = json.loads(call.headers["X-Filter"]) == {"domain": ZONE}
                return Reply(200, {"data": [{"id": 7, "domain": ZONE}] * matches_zone, "pages": 1})
            case "GET", ["v4", "domains", "7", "records"]:
                records, page_count = self.numbered_page(
                    self.records, call.query.get("page"), PAGE_SIZE
                )
                return Reply(200, {"data": [*map(self._record_json, records)], "pages": page_count})
            case "POST", ["v4", "domains", "7", "records"]:
                body = json.loads(call.body)
                new_record = self.add_record(
                    body["name"], body["type"], body["target"], body["ttl_sec"]
                )
                return Reply(200, self._record_json(new_record))
            case "DELETE", ["v4", "domains", "7", "records", record_id]:
                self.remove_record(record_id)
                return Reply(200, {})
        return NOT_FOUND_REPLY

    def _record_json(self, record: Record) -> dict[str, Any]:
        """A ``ttl_sec`` of 0 stands for the zone's default."""
        common_fields = {"id": record.id, "name": record.name, "type": record.type}
        return common_fields | {"target": record.value, "ttl_sec": record.ttl}


def _record_json_with_data(record: Record) -> dict[str, Any]:
    return {
        "id": record.id,
        "name": record.name,
        "type": record.type,
        "data": record.value,
        "ttl": record.ttl,
    }


class Vultr(RecordService):
    provider_name, host, apex_label = "vultr", "api.vultr.com", ""

    def route(self, call: Call) -> Reply:
        match call.method, call.path.replace(ZONE, "ZONE").split("/")[1:]:
            case "GET", ["v2", "domains"]:
                return Reply(200, {"domains": [{"domain": ZONE}], "meta": {"links": {"next": ""}}})
            case "GET", ["v2", "domains", "ZONE", "records"]:
                page_number = int(call.query.get("cursor", 1))
                records, page_count = self.numbered_page(self.records, page_number, PAGE_SIZE)
                has_more = page_number < page_count
                meta = {"links": {"next": str(page_number + 1) if has_more else ""}}
                return Reply(
                    200, {"records": [*map(_record_json_with_data, records)], "meta": meta}
                )
            case "POST", ["v2", "domains", "ZONE", "records"]:
                body = json.loads(call.body)
                require(body["type"] != "TXT" or body["data"][0] == '"', "TXT needs quotes")
                new_record = self.add_record(body["name"], body["type"], body["data"], body["ttl"])
                return Reply(201, {"record": _record_json_with_data(new_record)})
            case "DELETE", ["v2", "domains", "ZONE", "records", record_id]:
                self.remove_record(record_id)
                return Reply(204, "")
        return NOT_FOUND_REPLY


class Hover(RecordService):
    provider_name, host, apex_label = "hover", "www.hover.com", "@"

    def handle(self, call: Call) -> Reply:
        match call.method, call.path:
            case "GET", "/signin":
                return Reply(200, "", {"Set-Cookie": "hover_session=session"})
            case "POST", "/signin/auth.json":
                require(json.loads(call.body)["password"] == API_TOKEN, "wrong password")
                return Reply(200, {"succeeded": True})
            case "POST", "/signin/auth2.json":
                return Reply(200, {"succeeded": True}, {"Set-Cookie": "hoverauth=granted"})
        require("hoverauth=granted" in call.headers.get("Cookie", ""), "not signed in")
        return self.route(call)

    def route(self, call: Call) -> Reply:
        match call.method, call.path.replace(ZONE, "ZONE"):
            case "GET", "/api/domains":
                return Reply(200, {"domains": [{"domain_name": ZONE, "id": 7, "status": "active"}]})
            case "GET", "/api/control_panel/dns/ZONE":
                records = [
                    _record_json_with_data(record) | {"content": record.value}
                    for record in self.records
                ]
                return Reply(200, {"domain": {"dns": records}})
            case "POST", "/api/control_panel/dns":
                new_record = json.loads(call.body)["dns_record"]
                self.add_record(
                    new_record["name"],
                    new_record["type"],
                    new_record["content"],
                    int(new_record["ttl"]),
                )
                return Reply(200, {"succeeded": True})
            case "DELETE", "/api/control_panel/dns":
                for record_id in json.loads(call.body)["domains"][0]["dns_records"]:
                    self.remove_record(str(record_id))
                return Reply(200, {"succeeded": True})
        return NOT_FOUND_REPLY


class Ionos(RecordService):
    """It lists disabled records like the others, with a flag that lexicon drops."""

    provider_name = "ionos"
    host = "api.hosting.ionos.com"
    credential = ("x-api-key", API_TOKEN)
    ttl_min = 60

    def route(self, call: Call) -> Reply:
        match call.method, call.path.split("/")[3:]:
            case "GET", ["zones"]:
                return Reply(200, [{"id": "z", "name": ZONE}])
            case "GET", ["zones", "z"]:
                return Reply(200, {"records": [*map(self._record_json, self.records)]})
            case "POST", ["zones", "z", "records"]:
                (body,) = json.loads(call.body)
                label = to_relative_name(body["name"])
                record = self.add_record(label, body["type"], body["content"], body["ttl"])
                return Reply(201, [self._record_json(record)])
            case "DELETE", ["zones", "z", "records", record_id]:
                self.remove_record(record_id)
                return Reply(200, "")
        return NOT_FOUND_REPLY

    def _record_json(self, record: Record) -> dict[str, Any]:
        return {
            "id": str(record.id),
            "name": full_name(record.name),
            "type": record.type,
            "content": record.value,
            "ttl": record.ttl,
            "disabled": record.is_disabled,
        }
