"""Parses AutoDNS zone objects, and builds the PATCH body for a change. No I/O.

A response without an SOA, name servers or the expected zone name is rejected, whatever its HTTP
status. An unparsable record at a managed name raises an error or blocks that name; it is never
treated as absent. A PATCH body never contains unmanaged records.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from email.utils import parsedate_to_datetime

from dnslb.errors import InvalidValue, ProviderRefusal, ProviderTemporary
from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.cname import CNAME, MANAGED_RTYPES
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.wildcards import find_wildcards
from dnslb.model.names import is_within, marker_name, to_name
from dnslb.providers.autodns.responses import AutoDnsResponse
from dnslb.providers.common.service_zone import RRsetEdit, ServiceRecord, ZoneContents

type JsonObject = Mapping[str, object]
PAGE_SIZE = 1000
TIMESTAMP_AGE_S_MIN = 5.0
"""The minimum age of a zone's modification timestamp before it is used to detect changes."""
_TYPES_BLOCKING_NAME = frozenset({"CNAME", "ALIAS", "PROCEED", "PROCEED_MUC", "A", "AAAA"})
_TYPES_BLOCKING_SUBTREE = frozenset({"NS", "DNAME"})
"""Record types that keep dnslb from writing if they appear in a zone's raw zone file lines ("free
text"). `_TYPES_BLOCKING_NAME` types block the record's own name, and `_TYPES_BLOCKING_SUBTREE`
types block the names below it.
"""


@dataclass(frozen=True, slots=True)
class ListedZone:
    """One entry of the account's zone list.

    The same zone name can exist on several name servers.
    """

    zone: str
    name_server: str
    updated_at: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class ZoneMetadata:
    """The metadata of an AutoDNS zone, stored as the ``service_data`` of its `ZoneContents`."""

    origin: str
    """The zone name as AutoDNS spells it."""
    virtual_name_server: str
    """The virtual name server, which identifies the zone together with its name."""
    name_servers: tuple[str, ...] = ()
    """The host names of the zone's authoritative name servers."""
    has_domainsafe: bool = False
    """Whether the zone is protected by DomainSafe, which requires a PIN for every change."""
    updated_at: str = ""
    """The last-modified timestamp; empty if it is so recent that a later change could share it."""


def metadata_of(contents: ZoneContents) -> ZoneMetadata:
    assert isinstance(contents.service_data, ZoneMetadata)
    return contents.service_data


# ------------------------------------------------------------------------------- the directory


def build_zone_search_body(offset: int) -> dict[str, object]:
    """Build the request for one page of the zone list, unfiltered so that none is missed."""
    return {
        "view": {"limit": PAGE_SIZE, "offset": offset, "children": True},
        "orders": [{"key": "name", "type": "ASC"}],
    }


def parse_zone_list(response: AutoDnsResponse) -> tuple[ListedZone, ...]:
    """Parse one page of the zone list.

    Raises `ProviderTemporary` if an entry lacks its name or name server.
    """
    return tuple(_parse_listed_zone(item) for item in response.data)


def _parse_listed_zone(zone_json: object) -> ListedZone:
    fields: JsonObject = zone_json if isinstance(zone_json, dict) else {}
    origin = fields.get("origin")
    name_server = fields.get("virtualNameServer")
    if not isinstance(origin, str) or not isinstance(name_server, str) or not name_server:
        raise ProviderTemporary(
            "AutoDNS returned an invalid zone list: a zone has no name or name server"
        )
    try:
        zone = to_name(origin)
    except InvalidValue:
        # Keep a zone name that dnslb cannot normalize, such as 0/25.2.0.192.in-addr.arpa (RFC
        # 2317), as it is. Such a zone cannot contain a managed name.
        zone = origin
    return ListedZone(zone, name_server, _text(fields.get("updated")))


def _text(value: object) -> str:
    return value if isinstance(value, str) else ""


# -------------------------------------------------------------------------------------- a zone


def parse_zone_contents(
    response: AutoDnsResponse, zone: str, name_server: str, names: Collection[str]
) -> ZoneContents:
    """Extract the records at ``names`` from the response to a zone read.

    Raises `ProviderTemporary` unless the response is the complete zone, and `ProviderRefusal` if it
    is a secondary zone.
    """
    body = _validated_zone_object(response, zone, name_server)
    records_field = body.get("resourceRecords")
    items = [] if records_field is None else records_field
    if not isinstance(items, list):
        raise _invalid_response(zone, "its records are not a list")
    parser = _ZoneParser(zone, names, body)
    records = [*parser.parse_records(items), *parser.parse_main_address()]
    parser.block_free_text_names()
    metadata = ZoneMetadata(
        origin=str(body["origin"]),
        virtual_name_server=name_server,
        name_servers=_parse_name_servers(body["nameServers"]),
        has_domainsafe=body.get("domainsafe") is True,
        updated_at=_stable_timestamp(_text(body.get("updated")), response.headers.get("date", "")),
    )
    wildcards = find_wildcards(zone, names, parser.record_keys)
    blocker = domainsafe_blocker(zone) if metadata.has_domainsafe else None
    return ZoneContents(
        records, len(items), parser.blockers, metadata, blocker, wildcards, no_cname=parser.no_cname
    )


def domainsafe_blocker(zone: str) -> Blocker:
    cause = f"{zone} is protected by DomainSafe, which requires a PIN for every change"
    return Blocker(cause, "disable DomainSafe for this zone in the AutoDNS web interface")


def _stable_timestamp(updated_at: str, date_header: str) -> str:
    """Return a zone's modification time ``updated_at``, or "" if it is too recent to detect changes
    with.

    AutoDNS reports whole seconds, so a second change could get the same timestamp. ``updated_at``
    must therefore be at least `TIMESTAMP_AGE_S_MIN` older than ``date_header``, the time of
    AutoDNS's response.
    """
    try:
        age = parsedate_to_datetime(date_header) - datetime.fromisoformat(updated_at)
    except ValueError, TypeError:
        return ""
    return updated_at if age.total_seconds() >= TIMESTAMP_AGE_S_MIN else ""


def _validated_zone_object(response: AutoDnsResponse, zone: str, name_server: str) -> JsonObject:
    """Return the zone object in ``response``; raise unless it is the complete, expected zone."""
    if len(response.data) != 1 or not isinstance(zone_json := response.data[0], dict):
        raise _invalid_response(zone, f"it contains {len(response.data)} zones instead of one")
    try:
        origin = to_name(str(zone_json.get("origin") or ""))
    except InvalidValue:
        origin = ""
    if origin != zone:
        raise _invalid_response(zone, "it describes another zone")
    actual_server = zone_json.get("virtualNameServer")
    if actual_server is not None and str(actual_server).lower() != name_server.lower():
        reason = "it describes a zone with the same name on another name server"
        raise _invalid_response(zone, reason)
    if zone_json.get("action") == "SECONDARY":
        raise ProviderRefusal(
            f"{zone} is a secondary zone at AutoDNS and cannot be updated there; point dnslb "
            "at its primary server, or remove its names from the configuration"
        )
    if not isinstance(zone_json.get("soa"), dict) or not zone_json.get("nameServers"):
        raise _invalid_response(zone, "it is incomplete (no SOA or no name servers)")
    return zone_json


def _parse_name_servers(servers: object) -> tuple[str, ...]:
    """Return the host names of a zone's name servers, skipping invalid entries.

    Skipping is safe: the names are used only to verify changes, never to write them.
    """
    if not isinstance(servers, list):
        return ()
    names = []
    for server in servers:
        name = server.get("name") if isinstance(server, dict) else None
        with suppress(InvalidValue):
            names.append(to_name(name if isinstance(name, str) else ""))
    return tuple(names)


def _invalid_response(zone: str, reason: str) -> ProviderTemporary:
    return ProviderTemporary(f"AutoDNS returned an invalid response for {zone}: {reason}")


class _ZoneParser:
    """Parses one AutoDNS zone object: its records, its "main" address setting, and its raw zone
    file lines ("free text").
    """

    def __init__(self, zone: str, names: Collection[str], zone_json: JsonObject) -> None:
        # The names that dnslb must not write, because the zone's "main" address setting or its raw
        # zone file lines define them.
        self.blockers: dict[str, Blocker] = {}
        # The names that have any raw zone file line, and therefore cannot hold a CNAME.
        self.no_cname: dict[str, Blocker] = {}
        self.record_keys: set[tuple[str, str]] = set()
        """The name and type of every record that was read."""
        self._zone = zone
        self._names = names
        self._zone_json = zone_json
        soa = zone_json["soa"]
        self._default_ttl = soa.get("ttl") if isinstance(soa, dict) else None

    def parse_records(self, raw_records: Iterable[object]) -> Iterator[ServiceRecord]:
        for record in raw_records:
            if not isinstance(record, dict) or not isinstance(rtype := record.get("type"), str):
                raise _invalid_response(self._zone, "a record has no type")
            name = self._owner_name(record.get("name"))
            self.record_keys.add((name, rtype.upper()))
            if name in self._names:
                yield self._parse_record(name, rtype.upper(), record)

    def _parse_record(self, name: str, rtype: str, raw_record: JsonObject) -> ServiceRecord:
        value = raw_record.get("value")
        if rtype not in MANAGED_RTYPES and (rtype != "TXT" or name != marker_name(self._zone)):
            return ServiceRecord(name, rtype, 0, str(value or "?"))
        if not isinstance(value, str):
            raise _invalid_response(self._zone, f"a record at {name} has no value")
        if rtype == CNAME:
            value = self._absolute_name(value)
        return ServiceRecord(name, rtype, self._parse_ttl(raw_record.get("ttl")), value, raw_record)

    def parse_main_address(self) -> Iterator[ServiceRecord]:
        """Yield records for the zone's legacy "main" address, and block the names that it serves.

        That address is a zone setting, not a record. It applies to the apex and usually to www.
        """
        main_setting = self._zone_json.get("main")
        text = main_setting.get("address") if isinstance(main_setting, dict) else main_setting
        if text in (None, ""):
            return
        if not isinstance(main_setting, dict) or not isinstance(text, str):
            raise _invalid_response(self._zone, "its main address is malformed")
        rtype = "AAAA" if ":" in text else "A"
        if (address := address_of(text, rtype)) is None:
            raise _invalid_response(self._zone, "its main address is not an IP address")
        # wwwInclude is documented to default to true, so assume that if the field is missing.
        is_www = self._zone_json.get("wwwInclude") is not False
        for name in (self._zone, *([f"www.{self._zone}"] if is_www else [])):
            self.record_keys.add((name, rtype))
            if name in self._names:
                yield ServiceRecord(name, rtype, self._parse_ttl(main_setting.get("ttl")), address)
                self.blockers[name] = Blocker(
                    f"{name} gets its address {address} from the legacy 'main' setting of "
                    f"{self._zone} at AutoDNS, which dnslb cannot change",
                    "in the AutoDNS web interface, move that address into a record, clear "
                    "'main' and set wwwInclude to false",
                )

    def block_free_text_names(self) -> None:
        """Block the managed names that the zone's free text affects.

        Free text consists of raw zone file lines that AutoDNS publishes in addition to the records,
        and that a PATCH cannot change.
        """
        lines = self._zone_json.get("freeText")
        if lines is None:
            return
        if not isinstance(lines, list) or not all(isinstance(line, str) for line in lines):
            raise _invalid_response(self._zone, "its freeText field is not a list of lines")
        owner = self._zone
        for line in "\n".join(lines).splitlines():
            tokens = line.partition(";")[0].split()
            if not tokens or tokens[0].upper() == "$TTL":
                continue
            upper_tokens = {token.upper() for token in tokens}
            if not line[0].isspace():
                owner = self._owner_name(tokens[0])
            if owner in self._names:
                self.no_cname[owner] = Blocker(
                    f"{owner} has a free-text entry at AutoDNS ({line.strip()[:60]!r}), and a "
                    "CNAME cannot coexist with other records",
                    "delete that line, or use another name",
                )
            # $ORIGIN, $INCLUDE and $GENERATE can affect any name.
            blocks_all = tokens[0].startswith("$") or owner == marker_name(self._zone)
            for name in self._names:
                is_below_owner = owner != self._zone and is_within(name, owner)
                if (
                    blocks_all
                    or (name == owner and not _TYPES_BLOCKING_NAME.isdisjoint(upper_tokens))
                    or (is_below_owner and not _TYPES_BLOCKING_SUBTREE.isdisjoint(upper_tokens))
                ):
                    self.blockers[name] = Blocker(
                        f"{name} is affected by a free-text entry of {self._zone} at AutoDNS "
                        f"({line.strip()[:60]!r}), and dnslb cannot change such entries",
                        "convert that line into a regular record",
                    )

    def _owner_name(self, name: object) -> str:
        """Return the absolute owner name of a record.

        AutoDNS names are relative to the zone unless they end in a dot; the apex is empty or
        missing.
        """
        if name in (None, "", "@"):
            return self._zone
        if not isinstance(name, str):
            raise _invalid_response(self._zone, "a record name is not a string")
        return self._absolute_name(_to_ascii(name).lower())

    def _absolute_name(self, target: str) -> str:
        return target[:-1] if target.endswith(".") else f"{target}.{self._zone}"

    def _parse_ttl(self, ttl: object) -> int:
        """Return a record's TTL, or the zone's default TTL if it is missing or 0."""
        actual_ttl = self._default_ttl if ttl is None or ttl == 0 else ttl
        if not isinstance(actual_ttl, int) or isinstance(actual_ttl, bool) or actual_ttl < 0:
            raise _invalid_response(self._zone, "the TTL of a record or of the SOA is not a number")
        return actual_ttl


def _to_ascii(name: str) -> str:
    """Convert an internationalized name to its ASCII form; return it unchanged if that fails."""
    if name.isascii():
        return name
    try:
        return to_name(name) + ("." if name.endswith(".") else "")
    except InvalidValue:
        return name


# ------------------------------------------------------------------------------------- a change

type PatchBody = dict[str, list[object]]


def build_patch_body(zone: str, edits: Iterable[RRsetEdit]) -> PatchBody:
    """Build the PATCH body that adds and removes individual records, leaving correct ones alone.

    Records to remove are sent exactly as they were read, because AutoDNS does not document whether
    their TTL and preference must match.
    """
    additions: list[object] = []
    removals: list[object] = []
    for edit in edits:
        name, rtype = edit.key
        relative_name = "" if name == zone else name.removesuffix(f".{zone}")
        same_ttl_values = {record.value for record in edit.old_rrs if record.ttl == edit.ttl}
        kept_values = same_ttl_values & set(edit.values)
        removals += [r.raw for r in edit.old_rrs if r.value not in kept_values or r.ttl != edit.ttl]
        additions += [
            {"name": relative_name, "ttl": edit.ttl, "type": rtype, "value": value}
            for value in edit.values
            if value not in kept_values
        ]
    return {"resourceRecordsAdd": additions, "resourceRecordsRem": removals}
