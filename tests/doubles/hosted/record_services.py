"""Strict doubles of four DNS services that address single records by identifier, for lexicon.

lexicon's classes for them filter differently. Linode's matches every name at the apex, and Hover's
matches substrings. DigitalOcean's and Vultr's match exactly, but never find the apex. Hover has no
documented API, so its double follows the requests that lexicon sends.
"""

from __future__ import annotations

import ipaddress
import json
import re
from abc import abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

from tests.doubles.hosted.api import (
    API_TOKEN,
    ZONE,
    Call,
    CallRejected,
    FakeHostedApi,
    Reply,
    RRsets,
)

PAGE_SIZE = 5
"""The number of records per page; small, so that every listing has several."""
_NOT_FOUND_REPLY = Reply(404, {"error": "not found"})


def _require(is_valid: object, problem: str) -> None:
    if not is_valid:
        raise CallRejected(Reply(400, {"error": problem}))


@dataclass
class Record:
    id: int
    name: str
    """Relative to the zone."""
    type: str
    value: str
    ttl: int


@dataclass
class RecordService(FakeHostedApi):
    provider_name: ClassVar[str]
    host: ClassVar[str]
    apex_label: ClassVar[str]
    """The only name under which the service lists and accepts records at the apex."""
    records: list[Record] = field(default_factory=list)
    last_id: int = 0

    @abstractmethod
    def route(self, call: Call) -> Reply:
        """Serve an authorized call."""

    def handle(self, call: Call) -> Reply:
        if call.headers.get("Authorization") != f"Bearer {API_TOKEN}":
            return Reply(401, {"error": "invalid token"})
        return self.route(call)

    def put_rrset(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        label = self.apex_label if name == ZONE else name.removesuffix(f".{ZONE}")
        self.records = [
            record for record in self.records if (record.name, record.type) != (label, rtype)
        ]
        for value in values:
            self.add_record(label, rtype, value, ttl)

    def rrsets(self) -> RRsets:
        rrsets_by_key: RRsets = {}
        for record in self.records:
            name = ZONE if record.name == self.apex_label else f"{record.name}.{ZONE}"
            rrsets_by_key.setdefault((name, record.type), (record.ttl, []))[1].append(record.value)
        return rrsets_by_key

    def add_record(self, name: str, rtype: str, value: str, ttl: int) -> Record:
        _require(
            name == self.apex_label or re.fullmatch(r"(\*|[\w-]+)(\.[\w-]+)*", name), "invalid name"
        )
        _require(not name.endswith(ZONE), "the name must be relative")
        if rtype in ("A", "AAAA"):
            _require((ipaddress.ip_address(value).version == 4) == (rtype == "A"), "wrong family")
        siblings = [record for record in self.records if record.name == name]
        _require(
            all((record.type, record.value) != (rtype, value) for record in siblings), "duplicate"
        )
        _require(
            all("CNAME" not in (record.type, rtype) for record in siblings),
            "conflicts with a CNAME",
        )
        self.last_id += 1
        self.records.append(Record(self.last_id, name, rtype, value, ttl))
        return self.records[-1]

    def remove_record(self, record_id: str) -> None:
        remaining_records = [record for record in self.records if str(record.id) != record_id]
        if remaining_records == self.records:
            raise CallRejected(_NOT_FOUND_REPLY)
        self.records = remaining_records

    def records_page(self, page_number: int) -> tuple[list[Record], bool]:
        """Return the records on a page, counted from 1, and whether another page follows."""
        return self.records[(page_number - 1) * PAGE_SIZE : page_number * PAGE_SIZE], len(
            self.records
        ) > page_number * PAGE_SIZE


class Linode(RecordService):
    provider_name, host, apex_label = "linode", "api.linode.com", ""

    def route(self, call: Call) -> Reply:
        match call.method, call.path.split("/")[1:]:
            case "GET", ["v4", "domains"]:
                matches_zone = json.loads(call.headers["X-Filter"]) == {"domain": ZONE}
                return Reply(200, {"data": [{"id": 7, "domain": ZONE}] * matches_zone, "pages": 1})
            case "GET", ["v4", "domains", "7", "records"]:
                records, _ = self.records_page(int(call.query.get("page", 1)))
                page_count = max(1, -(-len(self.records) // PAGE_SIZE))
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
        return _NOT_FOUND_REPLY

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


class DigitalOcean(RecordService):
    provider_name, host, apex_label = "digitalocean", "api.digitalocean.com", "@"

    def route(self, call: Call) -> Reply:
        match call.method, call.path.replace(ZONE, "ZONE").split("/")[1:]:
            case "GET", ["v2", "domains", "ZONE"]:
                return Reply(200, {"domain": {"name": ZONE, "ttl": 1800}})
            case "GET", ["v2", "domains", "ZONE", "records"]:
                records, has_more = self.records_page(page_number := int(call.query.get("page", 1)))
                next_link = {"next": f"https://{self.host}{call.path}?page={page_number + 1}"}
                links = {"pages": next_link} if has_more else {}
                return Reply(
                    200, {"domain_records": [*map(_record_json_with_data, records)], "links": links}
                )
            case "POST", ["v2", "domains", "ZONE", "records"]:
                body = json.loads(call.body)
                _require(body["ttl"] >= 30, "the TTL is too short")
                new_record = self.add_record(body["name"], body["type"], body["data"], body["ttl"])
                return Reply(201, {"domain_record": _record_json_with_data(new_record)})
            case "DELETE", ["v2", "domains", "ZONE", "records", record_id]:
                self.remove_record(record_id)
                return Reply(204, "")
        return _NOT_FOUND_REPLY


class Vultr(RecordService):
    provider_name, host, apex_label = "vultr", "api.vultr.com", ""

    def route(self, call: Call) -> Reply:
        match call.method, call.path.replace(ZONE, "ZONE").split("/")[1:]:
            case "GET", ["v2", "domains"]:
                return Reply(200, {"domains": [{"domain": ZONE}], "meta": {"links": {"next": ""}}})
            case "GET", ["v2", "domains", "ZONE", "records"]:
                records, has_more = self.records_page(
                    page_number := int(call.query.get("cursor", 1))
                )
                meta = {"links": {"next": str(page_number + 1) if has_more else ""}}
                return Reply(
                    200, {"records": [*map(_record_json_with_data, records)], "meta": meta}
                )
            case "POST", ["v2", "domains", "ZONE", "records"]:
                body = json.loads(call.body)
                _require(body["type"] != "TXT" or body["data"][0] == '"', "TXT needs quotes")
                new_record = self.add_record(body["name"], body["type"], body["data"], body["ttl"])
                return Reply(201, {"record": _record_json_with_data(new_record)})
            case "DELETE", ["v2", "domains", "ZONE", "records", record_id]:
                self.remove_record(record_id)
                return Reply(204, "")
        return _NOT_FOUND_REPLY


class Hover(RecordService):
    provider_name, host, apex_label = "hover", "www.hover.com", "@"

    def handle(self, call: Call) -> Reply:
        match call.method, call.path:
            case "GET", "/signin":
                return Reply(200, "", {"Set-Cookie": "hover_session=session"})
            case "POST", "/signin/auth.json":
                _require(json.loads(call.body)["password"] == API_TOKEN, "wrong password")
                return Reply(200, {"succeeded": True})
            case "POST", "/signin/auth2.json":
                return Reply(200, {"succeeded": True}, {"Set-Cookie": "hoverauth=granted"})
        _require("hoverauth=granted" in call.headers.get("Cookie", ""), "not signed in")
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
        return _NOT_FOUND_REPLY
