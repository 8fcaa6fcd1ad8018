"""The zones of the AutoDNS double, with search, read and PATCH.

A change is atomic. A record to remove must match exactly, and a record to add must not exist.
"""

import copy
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from urllib.parse import unquote

DEFAULT_PAGE_SIZE, PAGE_SIZE_MAX, RECORDS_MAX = 100, 10_000, 10_000
SUMMARY_FIELDS = {
    "created",
    "updated",
    "origin",
    "nameServerGroup",
    "owner",
    "updater",
    "domainsafe",
    "wwwInclude",
    "virtualNameServer",
}
RECORD_TYPES = frozenset(
    {
        "A",
        "AAAA",
        "ALIAS",
        "CAA",
        "CNAME",
        "DNSKEY",
        "DS",
        "HINFO",
        "HTTPS",
        "LOC",
        "MX",
        "NAPTR",
        "NS",
        "NSEC",
        "PROCEED",
        "PROCEED_MUC",
        "PTR",
        "RP",
        "SRV",
        "SSHFP",
        "SVCB",
        "TLSA",
        "TXT",
    }
)
PATCH_KEYS = {
    "resourceRecordsAdd",
    "resourceRecordsRem",
    "zoneGrantsAdd",
    "zoneGrantsRem",
    "grants",
}
type ApiResult = tuple[list[dict[str, Any]], str, int | None]


@dataclass
class RequestRefused(Exception):
    """A refused request. ``details`` has message codes, each with the value that it concerns."""

    status: int
    code: str
    text: str
    details: list[tuple[str, str]]


def record(name: str, rtype: str, value: str, **extra_fields: Any) -> dict[str, Any]:
    return {"name": name, "type": rtype, "value": value, **extra_fields}


class ZoneStore:
    def __init__(self) -> None:
        self.zones_by_key: dict[tuple[str, str], dict[str, Any]] = {}
        self.write_count = 0
        self.now_wall = 0.0
        self.page_size_max = PAGE_SIZE_MAX
        self.nests_results = False
        """Whether results of several zones come as a list within the list, which is how the
        description has them; its maker's own client takes them as a plain list."""

    def add(
        self,
        origin: str,
        records: Iterable[dict[str, Any]] = (),
        name_server: str = "a.ns14.net",
        **extra_fields: Any,
    ) -> dict[str, Any]:
        """Add a zone. ``extra_fields`` adds fields, or overrides the defaults."""
        zone = {
            "created": "2024-01-02T10:00:00.000+0100",
            "updated": "2024-11-20T08:15:00.000+0100",
            "origin": origin,
            "soa": {
                "refresh": 43200,
                "retry": 7200,
                "expire": 1209600,
                "ttl": 86400,
                "email": f"ops@{origin}",
            },
            "nameServers": [{"name": f"{letter}{name_server[1:]}"} for letter in "abcd"],
            "nameServerGroup": name_server.partition(".")[2],
            "owner": {"context": 4, "user": "acme"},
            "updater": {"context": 4, "user": "acme"},
            "domainsafe": False,
            "wwwInclude": False,
            "purgeType": "DISABLED",
            "virtualNameServer": name_server,
            "action": "COMPLETE",
            "grants": [],
            "resourceRecords": list(records),
            "roid": 4711 + len(self.zones_by_key),
            **extra_fields,
        }
        self.zones_by_key[origin, name_server] = zone
        return zone

    def records(self, origin: str, name_server: str = "a.ns14.net") -> list[dict[str, Any]]:
        """Return the zone's records as a mutable list."""
        zone_records: list[dict[str, Any]] = self.zones_by_key[origin, name_server][
            "resourceRecords"
        ]
        return zone_records

    def handle_request(self, method: str, target: str, body: Any) -> ApiResult:
        path_segments = [unquote(part) for part in target.split("/")[1:]]
        match method, path_segments:
            case "POST", ["zone", "_search"]:
                return self._search(body)
            case "GET", ["zone", origin, name_server]:
                return [copy.deepcopy(self._get_zone(origin, name_server))], "S0205", None
            case "PATCH", ["zone", origin, name_server]:
                self._patch_zone(self._get_zone(origin, name_server), body)
                return [{"origin": origin}], "S0202001", None
            case "PATCH", ["bulk", "zone"]:
                return self._patch_zones(body), "S0202001", None
            case "GET", ["hello"]:
                return [], "S00000", None
        raise RequestRefused(405, "E00000", f"{method} {target} gehört nicht zu den Tatsachen", [])

    def _get_zone(self, origin: str, name_server: str) -> dict[str, Any]:
        zone = self.zones_by_key.get((origin, name_server))
        if zone is None:
            raise RequestRefused(404, "E0205", "Die Zone konnte nicht ermittelt werden.", [])
        return zone

    def _search(self, body: Any) -> ApiResult:
        unknown_keys = set(body) - {"filters", "view", "orders"}
        if (
            unknown_keys
            or body.get("filters")
            or set(body.get("view", {}))
            - {
                "limit",
                "offset",
                "children",
                "from",
                "to",
            }
        ):
            raise RequestRefused(400, "E0205", "Abfrage", [("EF01000", str(unknown_keys))])
        paging = body.get("view", {})
        limit = min(paging.get("limit", DEFAULT_PAGE_SIZE), self.page_size_max)
        offset = paging.get("offset", 0)
        zones = [self.zones_by_key[key] for key in sorted(self.zones_by_key)]
        summaries = [{k: v for k, v in zone.items() if k in SUMMARY_FIELDS} for zone in zones]
        return copy.deepcopy(summaries[offset : offset + limit]), "S0205", len(zones)

    def _patch_zone(self, zone: dict[str, Any], body: Any) -> None:
        if not isinstance(body, dict) or set(body) - PATCH_KEYS:
            raise RequestRefused(400, "E0202001", "unbekanntes Feld", [("EF01000", str(body)[:60])])
        if any(body[key] is None for key in body):
            raise RequestRefused(500, "E00000", "Interner Fehler", [])
        records = list(zone["resourceRecords"])
        for removed_record in body.get("resourceRecordsRem", []):
            if removed_record not in records:
                raise self._conflict_error(zone, "EF02021", removed_record)
            records.remove(removed_record)
        for new_record in body.get("resourceRecordsAdd", []):
            self._check_new_record(zone, new_record)
            duplicates = [
                existing_record
                for existing_record in records
                if _record_identity(existing_record, zone) == _record_identity(new_record, zone)
            ]
            if duplicates:
                raise self._conflict_error(zone, "EF02022", new_record)
            records.append(dict(new_record))
        self._check_zone_records(zone, records)
        zone["resourceRecords"] = records
        self.write_count += 1
        zone["updated"] = (
            f"{datetime.fromtimestamp(int(self.now_wall), UTC):%Y-%m-%dT%H:%M:%S}.000+0000"
        )

    def _patch_zones(self, body: Any) -> list[Any]:
        """Return an envelope for each zone, as in `JsonResponseDataZone`, in an undocumented order.

        A query, a template or a modifier could change zones that the client has not read.
        """
        if not isinstance(body, dict) or set(body) != {"objects"} or not body["objects"]:
            raise RequestRefused(
                400, "E0202001", "nur ausdrückliche Objekte", [("EF01000", "objects")]
            )
        zone_keys = [
            (zone_patch.get("origin"), zone_patch.get("virtualNameServer"))
            for zone_patch in body["objects"]
        ]
        if len(set(zone_keys)) != len(zone_keys):
            raise RequestRefused(400, "E0202001", "doppelte Zone", [("EF01000", "objects")])
        results = [self._apply_zone_patch(zone_patch) for zone_patch in body["objects"]]
        results.reverse()
        return [results] if self.nests_results else results

    def _apply_zone_patch(self, zone_patch: dict[str, Any]) -> dict[str, Any]:
        change = dict(zone_patch)
        origin, name_server = change.pop("origin", None), change.pop("virtualNameServer", None)
        envelope: dict[str, Any] = {
            "stid": f"20261123-app1-{self.write_count}",
            "object": {"type": "Zone", "value": origin},
        }
        try:
            self._patch_zone(self._get_zone(origin, name_server), change)
        except RequestRefused as refusal:
            envelope["status"] = {"code": refusal.code, "text": refusal.text, "type": "ERROR"}
            envelope["messages"] = [
                {"text": refusal.text, "code": code, "status": "ERROR"}
                for code, _ in refusal.details
            ]
        else:
            envelope["status"] = {"code": "S0202001", "text": "Erfolg", "type": "SUCCESS"}
            envelope["data"] = [{"origin": origin, "virtualNameServer": name_server}]
        return envelope

    def _check_new_record(self, zone: dict[str, Any], new_record: Any) -> None:
        types_by_field = {"name": str, "ttl": int, "type": str, "value": str, "pref": int}
        for name, value in new_record.items():
            if not isinstance(value, types_by_field.get(name, ())) or isinstance(value, bool):
                raise RequestRefused(400, "E0202001", "Feld", [("EF01000", f"{name}={value!r}")])
        if (
            new_record.get("type") not in RECORD_TYPES
            or not new_record.get("value")
            or "name" not in new_record
        ):
            raise RequestRefused(400, "E0202001", "Record", [("EF01000", str(new_record))])
        if new_record["name"].endswith(zone["origin"]) or new_record["name"] == "@":
            raise RequestRefused(400, "E0202001", "Name", [("EF01000", new_record["name"])])

    def _check_zone_records(self, zone: dict[str, Any], records: list[dict[str, Any]]) -> None:
        cname_owners = {_owner_name(r, zone) for r in records if r["type"] == "CNAME"}
        other_owners = {_owner_name(r, zone) for r in records if r["type"] != "CNAME"}
        if cname_owners & other_owners or len(records) > RECORDS_MAX:
            raise RequestRefused(
                400, "E0202001", "CNAME neben anderem", [("EF02000", str(cname_owners))]
            )

    def _conflict_error(
        self, zone: dict[str, Any], code: str, entry: dict[str, Any]
    ) -> RequestRefused:
        text = "Die Zone konnte auf dem Nameserver nicht aktualisiert werden."
        rr_text = f"{entry.get('name')}.{zone['origin']} {entry.get('type')} {entry.get('value')}"
        return RequestRefused(400, "E0202001", text, [(code, rr_text)])


def _owner_name(zone_record: dict[str, Any], zone: dict[str, Any]) -> str:
    name = (zone_record.get("name") or "").lower()
    if name.endswith("."):
        return name[:-1]
    return f"{name}.{zone['origin']}" if name else str(zone["origin"])


def _record_identity(zone_record: dict[str, Any], zone: dict[str, Any]) -> tuple[object, ...]:
    return (
        _owner_name(zone_record, zone),
        zone_record.get("type"),
        zone_record.get("value"),
        zone_record.get("pref"),
    )
