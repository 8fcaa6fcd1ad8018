"""Cloudflare's API v4 for DNS records, with a token that has no permission for page rules.

As documented: single records with ids, PUT resets omitted fields and PATCH keeps them, a proxied
record has the TTL 1 ("Auto") and needs a public address, and listings contain no NS of the apex.
"""

from __future__ import annotations

import ipaddress
import itertools
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.doubles.hosted.api import (
    INNER_ZONE,
    SECRET,
    ZONE,
    Call,
    HostedApi,
    Rejected,
    Reply,
    RRsets,
)

_DEFAULTS: dict[str, Any] = {
    "ttl": 1,
    "proxied": False,
    "comment": None,
    "tags": [],
    "settings": {},
}
_FIELDS = {"id", "name", "type", "content", *_DEFAULTS}
_PRIVATE = tuple(map(ipaddress.ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")))


def error(status: int, code: int, message: str) -> Reply:
    return Reply(status, {"success": False, "errors": [{"code": code, "message": message}]})


DENIED = error(403, 9109, "Unauthorized to access requested resource")


@dataclass
class Cloudflare(HostedApi):
    records: dict[str, dict[str, Any]] = field(default_factory=dict)
    page_rules: list[object] | None = None
    """None: the token may not read them."""
    ids: Iterator[int] = field(default_factory=itertools.count)

    def add(self, name: str, content: str, **fields: Any) -> None:
        rtype = fields.pop("type", "AAAA" if ":" in content else "A")
        id_ = f"r{next(self.ids)}"
        self.records[id_] = {**_DEFAULTS, "id": id_, "name": name, "type": rtype} | fields
        self.records[id_]["content"] = content

    def at(self, name: str, *fields: str) -> dict[str, tuple[Any, ...]]:
        """Return these fields of the records at ``name``, by content."""
        records = (record for record in self.records.values() if record["name"] == name)
        return {record["content"]: tuple(record[key] for key in fields) for record in records}

    def put(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        others = (r for r in self.records.values() if (r["name"], r["type"]) != (name, rtype))
        self.records = {record["id"]: record for record in others}
        for value in values:
            self.add(name, value.removesuffix("."), type=rtype, ttl=ttl)

    def rrsets(self) -> RRsets:
        found: RRsets = {}
        for record in sorted(self.records.values(), key=lambda record: record["content"]):
            _, values = found.setdefault((record["name"], record["type"]), (record["ttl"], []))
            values.append(record["content"])
        return found

    def handle(self, call: Call) -> Reply:
        if call.headers.get("Authorization") != f"Bearer {SECRET}":
            return DENIED
        if call.method != "GET" and self.is_read_only:
            return DENIED
        match call.method, call.path.split("/")[1:]:
            case "GET", ["zones"]:
                return _page(call, [{"id": "z", "name": ZONE}, {"id": "y", "name": INNER_ZONE}])
            case "GET", ["zones", "z", "pagerules"]:
                return DENIED if self.page_rules is None else _ok(self.page_rules)
            case "GET", ["zones", "z", "dns_records"]:
                return _page(call, list(self.records.values()))
            case "POST", ["zones", "z", "dns_records"]:
                return self._store({**_DEFAULTS, "id": f"r{next(self.ids)}"}, call)
            case _, ["zones", "z", "dns_records", id_] if id_ not in self.records:
                return error(404, 81044, "Record does not exist.")
            case "PUT", ["zones", "z", "dns_records", id_]:
                return self._store({**_DEFAULTS, "id": id_}, call)
            case "PATCH", ["zones", "z", "dns_records", id_]:
                return self._store(self.records[id_], call)
            case "DELETE", ["zones", "z", "dns_records", id_]:
                return _ok({"id": self.records.pop(id_)["id"]})
        return error(404, 7003, "No route for that URI")

    def _store(self, base: dict[str, Any], call: Call) -> Reply:
        record = base | json.loads(call.body)
        if record.keys() != _FIELDS:
            raise Rejected(error(400, 9207, "Request body is invalid."))
        if record["ttl"] != 1 and not 60 <= record["ttl"] <= 86400:
            raise Rejected(error(400, 9021, "Invalid TTL."))
        if record["proxied"]:
            record["ttl"] = 1
            if any(ipaddress.ip_address(record["content"]) in network for network in _PRIVATE):
                raise Rejected(error(400, 9003, "Target is not allowed for a proxied record."))
        for other in self.records.values():
            is_same = all(other[key] == record[key] for key in ("name", "type", "content"))
            if is_same and other["id"] != record["id"]:
                raise Rejected(error(400, 81057, "Record already exists."))
        self.records[record["id"]] = record
        return _ok(record)


def _ok(result: object, **more: object) -> Reply:
    return Reply(200, {"success": True, "errors": [], "result": result, **more})


def _page(call: Call, items: Sequence[object]) -> Reply:
    page, size = int(call.query.get("page", 1)), int(call.query.get("per_page", 100))
    part = items[(page - 1) * size : page * size]
    return _ok(part, result_info={"page": page, "per_page": size, "count": len(part)})
