"""A strict double of Cloudflare's API v4 for zones and DNS records.

From Cloudflare's documentation and SDK: records have ids; PUT resets omitted fields and PATCH keeps
them; a batch is one transaction (deletes, patches, puts, posts) whose operations reach the name
servers separately; a proxied record has the TTL 1 ("Auto"), needs a public address, and makes all
addresses of its name proxied; listings have no NS records of the apex. Undocumented behaviour is
assumed, and has a switch: `accepts_noop_patch` and `checks_batch_ids`. Cloudflare publishes no list
of error codes: 81044, 81053 and 81058 appear in public bug reports, and some others are guesses.
Unknown fields and parameters are rejected, although Cloudflare ignores some.

`cloudflare_server.py` runs the double as a program.
"""

import ipaddress
import itertools
import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NoReturn

from tests.doubles.hosted.api import (
    API_TOKEN,
    INNER_ZONE,
    ZONE,
    Call,
    CallRejected,
    FakeHostedApi,
    Reply,
    RRsets,
)

type Record = dict[str, Any]
ZONE_ID, INNER_ZONE_ID = "a" * 32, "b" * 32
ACCOUNT_ID = "c" * 32
BATCH_OPERATIONS_MAX = 200
"""The number of operations in a batch on the Free plan."""
_RECORD_DEFAULTS: Record = {"ttl": 1, "proxied": False, "comment": None, "tags": [], "settings": {}}
_RECORD_FIELDS = {"id", "name", "type", "content", *_RECORD_DEFAULTS}
_PROXIABLE_TYPES = ("A", "AAAA", "CNAME")
_PRIVATE_NETWORKS = tuple(
    map(ipaddress.ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "127.0.0.0/8"))
)
_METHOD_BY_BATCH_KEY = {"deletes": "DELETE", "patches": "PATCH", "puts": "PUT", "posts": "POST"}
_FILTERS: dict[str, Callable[[Record, str], bool]] = {
    "name": lambda record, text: record["name"] == text.lower(),
    "name.exact": lambda record, text: record["name"] == text.lower(),
    "name.startswith": lambda record, text: record["name"].startswith(text.lower()),
    "name.endswith": lambda record, text: record["name"].endswith(text.lower()),
    "type": lambda record, text: record["type"] == text,
    "proxied": lambda record, text: record["proxied"] == (text == "true"),
}
_ZONE_DEFAULTS: Record = {
    "status": "active",
    "type": "full",
    "paused": False,
    "account": {"id": ACCOUNT_ID, "name": "Example"},
    "name_servers": ["ada.ns.invalid", "bob.ns.invalid"],
}
_TIMESTAMP = "2024-01-01T00:00:00Z"


def error(status: int, code: int, message: str, **extra_fields: object) -> Reply:
    errors = [{"code": code, "message": message, **extra_fields}]
    return Reply(status, {"success": False, "errors": errors, "messages": [], "result": None})


DENIED_REPLY = error(403, 9109, "Unauthorized to access requested resource")
FORBIDDEN_REPLY = error(403, 10000, "Authentication error")
THROTTLED_REPLY = error(429, 971, "Please wait and consider throttling your request speed")
NO_RECORD_REPLY = error(404, 81044, "Record does not exist.")


def _reject(code: int, message: str) -> NoReturn:
    raise CallRejected(error(400, code, message))


@dataclass
class Cloudflare(FakeHostedApi):
    records_by_id: dict[str, Record] = field(default_factory=dict)
    """The records of `ZONE`, by id."""
    page_rules: list[object] | None = None
    """None: the token may not read them."""
    token: str = API_TOKEN
    token_owner: str = "user"
    """The path below which the token can be verified: "user" or "accounts/ID"."""
    token_expires_on: str | None = None
    may_list_zones: bool = True
    zones: list[Record] = field(
        default_factory=lambda: [
            {"id": ZONE_ID, "name": ZONE},
            {"id": INNER_ZONE_ID, "name": INNER_ZONE},
        ]
    )
    """The zones, with the fields that differ from those of an active zone on the Free plan."""
    tags_max: int = 20
    """The number of tags that a record may have; 0 on the Free plan."""
    accepts_noop_patch: bool = True
    """Whether a PATCH that changes nothing is accepted."""
    checks_batch_ids: bool = True
    """Whether an unknown record id fails a batch; if not, that operation is skipped."""
    before_write: Callable[[], object] = lambda: None
    """Called before each write, to let a test edit the zone between a read and a write."""
    snapshots: list[dict[str, Record]] = field(default_factory=list)
    """The records after each single operation, as the name servers may briefly see them."""
    id_counter: Iterator[int] = field(default_factory=lambda: itertools.count(1))
    refusal = error(400, 1004, "DNS Validation Error")

    # ------------------------------------------------------------------------------ for tests

    def add(self, name: str, content: str, **fields: Any) -> None:
        rtype = fields.pop("type", "AAAA" if ":" in content else "A")
        record_id = self._new_id()
        self.records_by_id[record_id] = {
            **_RECORD_DEFAULTS,
            "id": record_id,
            "name": name,
            "type": rtype,
        } | fields
        self.records_by_id[record_id]["content"] = content

    def edit(self, name: str, value: str, **fields: Any) -> None:
        """Change one record in place, as the dashboard does."""
        (record,) = (
            r for r in self.records_by_id.values() if (r["name"], r["content"]) == (name, value)
        )
        self.records_by_id[record["id"]] = record | fields

    def fields_at(self, name: str, *field_names: str) -> dict[str, tuple[Any, ...]]:
        """Return these fields of the records at ``name``, by content."""
        records = (record for record in self.records_by_id.values() if record["name"] == name)
        return {
            record["content"]: tuple(record[field_name] for field_name in field_names)
            for record in records
        }

    def put_rrset(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        other_records = (
            r for r in self.records_by_id.values() if (r["name"], r["type"]) != (name, rtype)
        )
        self.records_by_id = {record["id"]: record for record in other_records}
        for value in values:
            self.add(name, value.removesuffix("."), type=rtype, ttl=ttl)

    def use_default_ttl(self, name: str) -> int:
        self.put_rrset(name, "A", 1, self.rrsets()[name, "A"][1])
        return 300

    def rrsets(self) -> RRsets:
        rrsets_by_key: RRsets = {}
        for record in sorted(self.records_by_id.values(), key=lambda record: record["content"]):
            _, values = rrsets_by_key.setdefault(
                (record["name"], record["type"]), (record["ttl"], [])
            )
            values.append(record["content"])
        return rrsets_by_key

    def served_outcomes(self, name: str) -> set[str]:
        """Return what DNS gave for ``name`` during all writes: "proxy", "origin" or "nothing"."""
        outcomes = set()
        for records_by_id in self.snapshots:
            name_records = [
                record
                for record in records_by_id.values()
                if record["name"] == name and record["type"] in _PROXIABLE_TYPES
            ]
            is_proxied = any(record["proxied"] for record in name_records)
            outcomes.add("proxy" if is_proxied else "origin" if name_records else "nothing")
        return outcomes

    # -------------------------------------------------------------------------------- the API

    def handle(self, call: Call) -> Reply:
        if call.headers.get("Authorization") != f"Bearer {self.token}":
            return error(403, 9109, "Invalid access token")
        if call.method != "GET" and self.is_read_only:
            return FORBIDDEN_REPLY
        match call.method, call.path.removeprefix("/client/v4").split("/")[1:]:
            case "GET", [*owner, "tokens", "verify"]:
                return self._verify_token("/".join(owner))
            case "GET", ["zones"]:
                return self._list_zones(call)
            case _, ["zones", zone_id, *_] if all(zone["id"] != zone_id for zone in self.zones):
                return FORBIDDEN_REPLY
            case "GET", ["zones", zone_id]:
                (zone,) = (
                    _ZONE_DEFAULTS | candidate
                    for candidate in self.zones
                    if candidate["id"] == zone_id
                )
                return _success_reply(zone) if self.may_list_zones else DENIED_REPLY
            case "GET", ["zones", _, "pagerules"]:
                return DENIED_REPLY if self.page_rules is None else _success_reply(self.page_rules)
            case "GET", ["zones", zone_id, "dns_records"]:
                return self._list_records(call, zone_id)
            case _, ["zones", zone_id, "dns_records", *path_segments] if zone_id == ZONE_ID:
                return self._handle_write(call, path_segments)
        return error(404, 7003, "No route for that URI")

    def _verify_token(self, owner: str) -> Reply:
        if owner != self.token_owner:
            return error(401, 1000, "Invalid API Token")
        expiry = {"expires_on": self.token_expires_on} if self.token_expires_on else {}
        return _success_reply({"id": "d" * 32, "status": "active", **expiry})

    def _list_zones(self, call: Call) -> Reply:
        if not self.may_list_zones:
            return DENIED_REPLY
        zones = [
            _ZONE_DEFAULTS | zone
            for zone in self.zones
            if call.query.get("name") in (None, zone["name"])
        ]
        if int(call.query.get("per_page", 20)) > 50:
            _reject(1001, "per_page must be at most 50")
        return _page_reply(call, zones, ("name",), 50)

    def _list_records(self, call: Call, zone_id: str) -> Reply:
        filters = [(_FILTERS[key], text) for key, text in call.query.items() if key in _FILTERS]
        any_or_all = any if filters and call.query.get("match") == "any" else all
        records = [
            _record_json(record)
            for record in (self.records_by_id.values() if zone_id == ZONE_ID else ())
            if any_or_all(predicate(record, text) for predicate, text in filters)
        ]
        return _page_reply(call, records, ("match", *_FILTERS), self.page_size_max)

    def _handle_write(self, call: Call, path: list[str]) -> Reply:
        """Apply all operations of ``call``, or none."""
        self.before_write()
        body = json.loads(call.body or "{}")
        snapshots = [self.records_by_id]

        def apply(method: str, fields: Record) -> Record:
            snapshots.append(dict(snapshots[-1]))
            return _record_json(self._apply_operation(snapshots[-1], method, fields))

        match call.method, path:
            case "POST", ["batch"]:
                if body.keys() - _METHOD_BY_BATCH_KEY.keys():
                    _reject(9207, "Request body is invalid.")
                if sum(map(len, body.values())) > BATCH_OPERATIONS_MAX:
                    _reject(81062, "The batch has too many operations.")
                result: Record = {
                    batch_key: [
                        apply(method, operation)
                        for operation in body.get(batch_key, ())
                        if self.checks_batch_ids
                        or method == "POST"
                        or operation["id"] in snapshots[-1]
                    ]
                    for batch_key, method in _METHOD_BY_BATCH_KEY.items()
                }
            case "POST", []:
                result = apply("POST", body)
            case "DELETE", [record_id]:
                result = {"id": apply("DELETE", {"id": record_id})["id"]}
            case "PUT" | "PATCH", [record_id]:
                result = apply(call.method, {**body, "id": record_id})
            case _:
                return error(405, 10000, "Method not allowed")
        self.records_by_id = snapshots[-1]
        self.snapshots += snapshots[1:]
        return _success_reply(result)

    def _apply_operation(
        self, records_by_id: dict[str, Record], method: str, fields: Record
    ) -> Record:
        old_record = None if method == "POST" else records_by_id.get(fields.get("id", ""))
        if method != "POST" and old_record is None:
            raise CallRejected(NO_RECORD_REPLY)
        if old_record is not None and old_record.get("meta", {}).get("read_only"):
            _reject(
                1043, "Unable to edit this record because this has been configured as read only."
            )
        if old_record is not None and method == "DELETE":
            return records_by_id.pop(old_record["id"])
        base_fields = (
            old_record if old_record is not None and method == "PATCH" else _RECORD_DEFAULTS
        )
        record = _normalize_record(
            {**base_fields, **fields, "id": old_record["id"] if old_record else self._new_id()}
        )
        if len(record["tags"]) > self.tags_max:
            cause = {"code": 9300, "message": "DNS record has tags, exceeding the quota."}
            raise CallRejected(error(400, 1004, "DNS Validation Error", error_chain=[cause]))
        if method == "PATCH" and record == old_record and not self.accepts_noop_patch:
            _reject(81058, "An identical record already exists.")
        for other_record in records_by_id.values():
            if other_record["name"] != record["name"] or other_record["id"] == record["id"]:
                continue
            if (other_record["type"], other_record["content"]) == (
                record["type"],
                record["content"],
            ):
                _reject(81058, "An identical record already exists.")
            types = {other_record["type"], record["type"]}
            if "CNAME" in types and types <= set(_PROXIABLE_TYPES):
                _reject(81053, "An A, AAAA, or CNAME record with that host already exists.")
        records_by_id[record["id"]] = record
        return record

    def _new_id(self) -> str:
        return f"{next(self.id_counter):032x}"


def _normalize_record(record: Record) -> Record:
    """Return ``record`` as Cloudflare stores it, or raise `CallRejected`."""
    if record.keys() - {"private_routing"} != _RECORD_FIELDS:
        _reject(9207, "Request body is invalid.")
    name = record["name"].lower().removesuffix(".")
    if name != ZONE and not name.endswith(f".{ZONE}"):
        record["name"] = ZONE if name == "@" else f"{name}.{ZONE}"
    if record["ttl"] != 1 and not 60 <= record["ttl"] <= 86400:
        _reject(9021, "Invalid TTL. Must be between 60 and 86400 seconds, or 1 for Automatic.")
    record["comment"] = record["comment"] or None
    if len(record["comment"] or "") > 100:
        _reject(9313, "DNS record comment exceeds the maximum length of 100 characters.")
    if record["type"] == "CNAME":
        record["content"] = record["content"].removesuffix(".")
    elif record["type"] in _PROXIABLE_TYPES:
        _validate_address(record)
    if record["proxied"]:
        if record["type"] not in _PROXIABLE_TYPES:
            _reject(9004, "This record type cannot be proxied.")
        record["ttl"] = 1
    return record


def _validate_address(record: Record) -> None:
    address_class = ipaddress.IPv4Address if record["type"] == "A" else ipaddress.IPv6Address
    try:
        address = address_class(record["content"])
    except ValueError:
        _reject(9005, f"Content for {record['type']} record is invalid.")
    is_private = any(address in network for network in _PRIVATE_NETWORKS)
    if record["proxied"] and is_private and not record.get("private_routing"):
        _reject(9003, "Target is not allowed for a proxied record.")


def _record_json(record: Record) -> Record:
    """Return ``record`` with the read-only fields that responses have."""
    read_only_fields = {"meta": {}, "created_on": _TIMESTAMP, "modified_on": _TIMESTAMP}
    return {**read_only_fields, "proxiable": record["type"] in _PROXIABLE_TYPES, **record}


def _success_reply(result: object, **extra_fields: object) -> Reply:
    body = {"success": True, "errors": [], "messages": [], "result": result, **extra_fields}
    return Reply(200, body, {"Content-Type": "application/json"})


def _page_reply(
    call: Call, items: Sequence[object], filter_names: Sequence[str], size_max: int
) -> Reply:
    if unknown_params := call.query.keys() - {"page", "per_page", *filter_names}:
        _reject(1001, f"Invalid parameters: {sorted(unknown_params)}")
    page_number = int(call.query.get("page", 1))
    page_size = min(int(call.query.get("per_page", 100)), size_max)
    page_items = items[(page_number - 1) * page_size : page_number * page_size]
    page_info = {
        "page": page_number,
        "per_page": page_size,
        "count": len(page_items),
        "total_count": len(items),
    }
    return _success_reply(
        page_items, result_info=page_info | {"total_pages": -(-len(items) // page_size)}
    )
