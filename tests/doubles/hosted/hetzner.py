"""The zones of Hetzner's Cloud API.

As documented: set_records replaces all records with their comments, TTLs start at 60, TXT values
are quoted, and protected RRsets and secondary zones accept no changes.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.doubles.hosted.api import (
    API_TOKEN,
    INNER_ZONE,
    ZONE,
    Call,
    CallRejected,
    FakeHostedApi,
    Reply,
    RRsets,
    full_name,
    to_relative_name,
)

_SUCCESSFUL_ACTION = {"action": {"id": 1, "status": "success"}}


def error(status: int, code: str) -> Reply:
    return Reply(status, {"error": {"code": code, "message": code.replace("_", " ")}})


@dataclass
class Hetzner(FakeHostedApi):
    rrsets_by_key: dict[tuple[str, str], dict[str, Any]] = field(default_factory=dict)
    """By relative name and type."""
    mode: str = "primary"

    def put_rrset(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        key = to_relative_name(name) or "@", rtype
        self.rrsets_by_key.pop(key, None)
        if values:
            self._store_rrset(key, {"ttl": ttl, "records": [{"value": value} for value in values]})

    def use_default_ttl(self, name: str) -> int:
        self.rrsets_by_key[to_relative_name(name), "A"]["ttl"] = None
        return 3600

    def rrsets(self) -> RRsets:
        return {
            (full_name(name), rtype): (rrset["ttl"], sorted(r["value"] for r in rrset["records"]))
            for (name, rtype), rrset in self.rrsets_by_key.items()
        }

    def handle(self, call: Call) -> Reply:
        if call.headers.get("Authorization") != f"Bearer {API_TOKEN}":
            return error(401, "unauthorized")
        if call.method != "GET" and self.is_read_only:
            return error(403, "token_readonly")
        if call.method != "GET" and self.mode != "primary":
            return error(422, "incorrect_zone_mode")
        zone = {"id": 1, "name": ZONE, "ttl": 3600, "mode": self.mode}
        match call.method, call.path.split("/")[1:]:
            case "GET", ["zones"]:
                return Reply(200, {"zones": [zone, {**zone, "id": 2, "name": INNER_ZONE}]})
            case "GET", ["zones", "1"]:
                return Reply(200, {"zone": zone})
            case "GET", ["zones", "1", "rrsets"]:
                return self._list_rrsets(call)
            case "POST", ["zones", "1", "rrsets"]:
                body = json.loads(call.body)
                if (key := (body["name"], body["type"])) in self.rrsets_by_key:
                    return error(409, "uniqueness_error")
                return Reply(201, {"rrset": self._store_rrset(key, body), **_SUCCESSFUL_ACTION})
            case _, ["zones", "1", "rrsets", name, rtype, *action_path] if (
                name,
                rtype,
            ) in self.rrsets_by_key:
                return self._change_rrset(call, (name, rtype), action_path)
        return error(404, "not_found")

    def _list_rrsets(self, call: Call) -> Reply:
        number = int(call.query.get("page", 1))
        size = min(int(call.query.get("per_page", 25)), 100)
        page, page_count = self.numbered_page(list(self.rrsets_by_key.values()), number, size)
        next_number = number + 1 if number < page_count else None
        paging = {"page": number, "per_page": size, "next_page": next_number}
        return Reply(200, {"rrsets": page, "meta": {"pagination": paging}})

    def _change_rrset(self, call: Call, key: tuple[str, str], action: list[str]) -> Reply:
        if self.rrsets_by_key[key]["protection"]["change"]:
            return error(423, "protected")
        match call.method, action:
            case "DELETE", []:
                del self.rrsets_by_key[key]
            case "POST", ["actions", "set_records"]:
                self._store_rrset(
                    key, self.rrsets_by_key[key] | {"records": json.loads(call.body)["records"]}
                )
            case "POST", ["actions", "change_ttl"]:
                self._store_rrset(
                    key, self.rrsets_by_key[key] | {"ttl": json.loads(call.body)["ttl"]}
                )
            case _:
                return error(404, "not_found")
        return Reply(201, _SUCCESSFUL_ACTION)

    def _store_rrset(self, key: tuple[str, str], fields: dict[str, Any]) -> dict[str, Any]:
        name, rtype = key
        values = [record["value"] for record in fields["records"]]
        is_unquoted = rtype == "TXT" and not all(value.startswith('"') for value in values)
        if (fields["ttl"] is not None and fields["ttl"] < 60) or not values or is_unquoted:
            raise CallRejected(error(422, "invalid_input"))
        base_fields = {"id": f"{name}/{rtype}", "zone": 1, "protection": {"change": False}}
        self.rrsets_by_key[key] = base_fields | fields | {"name": name, "type": rtype}
        return self.rrsets_by_key[key]
