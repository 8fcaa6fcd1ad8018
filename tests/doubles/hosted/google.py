"""Google Cloud DNS, and the endpoint that issues its access tokens.

As documented: a change is atomic, a deletion must match the RRset exactly, and an addition must not
find one. An RRset has either ``rrdatas`` or a routing policy. A project can have a private zone
with the name of a public one.
"""

import json
from dataclasses import dataclass
from typing import Any

from tests.doubles.hosted.api import API_TOKEN, ZONE, Call, Reply
from tests.doubles.hosted.record_services import NOT_FOUND_REPLY, Record, RecordService, require


@dataclass
class Google(RecordService):
    host = "dns.googleapis.com"
    login_host = "oauth2.googleapis.com"
    private_twin: Google | None = None
    """Holds the records of a private zone of the same name, which is listed last."""
    change_status: str = "done"
    """The status of an accepted change when it is polled."""

    def add_private_twin(self) -> Google:
        self.private_twin = Google()
        self.private_twin.put_rrset(f"db.{ZONE}", "A", 300, ["10.0.0.5"])
        return self.private_twin

    def private_addresses(self, name: str) -> list[str]:
        assert self.private_twin is not None
        return self.private_twin.rrsets().get((name, "A"), (0, []))[1]

    def handle(self, call: Call) -> Reply:
        if call.path == "/token":
            return Reply(200, {"access_token": API_TOKEN, "expires_in": 3599})
        return super().handle(call)

    def route(self, call: Call) -> Reply:
        stores_by_id = {"public": self}
        if self.private_twin is not None:
            stores_by_id["private"] = self.private_twin
        match call.method, call.path.split("/")[3:]:
            case "GET", ["projects", "p", "managedZones"]:
                zones = [
                    {"name": id_, "dnsName": f"{ZONE}.", "visibility": id_} for id_ in stores_by_id
                ]
                page, offset = self.page_at(zones, call.query.get("pageToken"), 100)
                return Reply(200, {"managedZones": page, **_page_token(offset)})
            case _, ["projects", "p", "managedZones", zone_id, *path] if zone_id in stores_by_id:
                return stores_by_id[zone_id].route_in_zone(call, path)
        return NOT_FOUND_REPLY

    def route_in_zone(self, call: Call, path: list[str]) -> Reply:
        change = {"id": "1", "startTime": "2026-01-01T00:00:00.000Z"}
        match call.method, path:
            case "GET", ["rrsets"]:
                page, offset = self.page_at(
                    self.grouped_records(), call.query.get("pageToken"), 1000
                )
                return Reply(200, {"rrsets": [*map(self._rrset_json, page)], **_page_token(offset)})
            case "POST", ["changes"]:
                self._apply_change(json.loads(call.body))
                return Reply(200, change | {"status": "pending"})
            case "GET", ["changes", "1"]:
                return Reply(200, change | {"status": self.change_status})
        return NOT_FOUND_REPLY

    def _apply_change(self, body: dict[str, Any]) -> None:
        with self.transaction():
            for rrset in body["deletions"]:
                label = self.label_of(rrset["name"])
                stored = [(r.value, r.ttl) for r in self.records_at(label, rrset["type"])]
                expected = [(value, int(rrset["ttl"])) for value in rrset["rrdatas"]]
                require(sorted(stored) == sorted(expected), "conditionNotMet", 412)
                self.replace_rrset(label, rrset["type"], 0, ())
            for rrset in body["additions"]:
                label = self.label_of(rrset["name"])
                require(not self.records_at(label, rrset["type"]), "alreadyExists", 409)
                self.replace_rrset(label, rrset["type"], int(rrset["ttl"]), rrset["rrdatas"])

    def _rrset_json(self, records: list[Record]) -> dict[str, Any]:
        first = records[0]
        rrset = {"name": f"{self.name_of(first)}.", "type": first.type, "ttl": first.ttl}
        data = {"rrdatas": [record.value for record in records]}
        if first.is_routed:
            return rrset | {"routingPolicy": {"wrr": {"items": [{"weight": 1, **data}]}}}
        return rrset | data


def _page_token(offset: int) -> dict[str, str]:
    return {"nextPageToken": str(offset)} if offset else {}
