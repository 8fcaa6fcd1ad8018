"""Zones of AutoDNS as values, and changes as the body of one PATCH. Does no I/O.

An answer without SOA, name servers or the right name is no zone, whatever the HTTP status. If a
record at one of our names cannot be understood, that is an error, or the name is refused; it never
counts as empty. A body never contains records of others.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from email.utils import parsedate_to_datetime

from dnslb.errors import InvalidValue, ProviderRefusal, ProviderTemporary
from dnslb.model.loadbalancer import address_of
from dnslb.model.names import is_within, marker_name, to_name
from dnslb.model.readiness import Blocker
from dnslb.model.wildcards import find_wildcards
from dnslb.providers.autodns.responses import Answer
from dnslb.providers.service_zone import Contents, Edit, Record

Raw = Mapping[str, object]
PAGE = 1000
SETTLED_S = 5.0
_AT_NAME = frozenset({"CNAME", "ALIAS", "PROCEED", "PROCEED_MUC", "A", "AAAA"})
_BELOW_NAME = frozenset({"NS", "DNAME"})
"""Types in the free text of a zone that keep us from writing at a name, and at those below it."""


@dataclass(frozen=True, slots=True)
class ListedZone:
    """A zone in a search result. One name can exist on several sets of name servers."""

    zone: str
    name_server: str
    updated: str = field(default="", compare=False)


@dataclass(frozen=True, slots=True)
class Head:
    """What a zone has beside its records: the ``basis`` of its `Contents`.

    ``name_server``: with the name, what makes the zone out; ``origin``: the name as AutoDNS spells
    it. ``name_servers``: who answers. ``updated``: when it was last changed, as AutoDNS writes it;
    empty where a later change could have the same instant."""

    origin: str
    name_server: str
    name_servers: tuple[str, ...] = ()
    domainsafe: bool = False
    updated: str = ""


def head_of(contents: Contents) -> Head:
    assert isinstance(contents.basis, Head)
    return contents.basis


# ------------------------------------------------------------------------------- the directory


def search_body(offset: int) -> dict[str, object]:
    """All zones that the account may see, ``PAGE`` at a time; a filter could hide one."""
    return {
        "view": {"limit": PAGE, "offset": offset, "children": True},
        "orders": [{"key": "name", "type": "ASC"}],
    }


def to_listing(answer: Answer) -> tuple[ListedZone, ...]:
    """One page. Raises `ProviderTemporary` for a zone without a name or name server."""
    return tuple(_listed(item) for item in answer.data)


def _listed(item: object) -> ListedZone:
    listed: Raw = item if isinstance(item, dict) else {}
    origin, name_server = listed.get("origin"), listed.get("virtualNameServer")
    if not isinstance(origin, str) or not isinstance(name_server, str) or not name_server:
        raise ProviderTemporary(
            "AutoDNS listed a zone without name or name server; nothing is concluded from it."
        )
    try:
        zone = to_name(origin)
    except InvalidValue:
        # Such as 0/25.2.0.192.in-addr.arpa (RFC 2317): no name that dnslb accepts lies in it.
        zone = origin
    return ListedZone(zone, name_server, _text(listed.get("updated")))


def _text(found: object) -> str:
    return found if isinstance(found, str) else ""


# -------------------------------------------------------------------------------------- a zone


def to_contents(answer: Answer, zone: str, name_server: str, names: Collection[str]) -> Contents:
    """The records at ``names``. Raises `ProviderTemporary` if the answer is not the complete zone,
    and `ProviderRefusal` if AutoDNS only copies the zone."""
    whole = _whole_zone(answer, zone, name_server)
    found = whole.get("resourceRecords")
    raws = [] if found is None else found
    if not isinstance(raws, list):
        raise _odd(zone, "its records are no list")
    reader = _Reader(zone, names, whole)
    records = [*reader.records(raws), *reader.main_address()]
    reader.refuse_free_text()
    head = Head(
        origin=str(whole["origin"]),
        name_server=name_server,
        name_servers=_name_servers(whole["nameServers"]),
        domainsafe=whole.get("domainsafe") is True,
        updated=_settled(_text(whole.get("updated")), answer.headers.get("date", "")),
    )
    wildcards = find_wildcards(zone, names, reader.owners)
    unready = domainsafe_blocker(zone) if head.domainsafe else None
    return Contents(records, len(raws), reader.refused, head, unready, wildcards=wildcards)


def domainsafe_blocker(zone: str) -> Blocker:
    return Blocker(
        f"{zone} is under DomainSafe, which asks for a PIN with each change",
        "switch it off for this zone in the AutoDNS interface",
    )


def _settled(updated: str, date: str) -> str:
    """Both are in whole seconds, by clocks of AutoDNS."""
    try:
        passed_s = parsedate_to_datetime(date) - datetime.fromisoformat(updated)
    except (ValueError, TypeError):
        return ""
    return updated if passed_s.total_seconds() >= SETTLED_S else ""


def _whole_zone(answer: Answer, zone: str, name_server: str) -> Raw:
    if len(answer.data) != 1 or not isinstance(whole := answer.data[0], dict):
        raise _odd(zone, f"it came with {len(answer.data)} zones instead of one")
    try:
        origin = to_name(str(whole.get("origin") or ""))
    except InvalidValue:
        origin = ""
    if origin != zone:
        raise _odd(zone, "it is about another zone")
    came = whole.get("virtualNameServer")
    if came is not None and str(came).lower() != name_server.lower():
        raise _odd(zone, "it is about another name server")
    if whole.get("action") == "SECONDARY":
        raise ProviderRefusal(
            f"{zone} is a secondary zone at AutoDNS, a copy of the one on another server: let "
            "dnslb write there, or take its names out of the configuration."
        )
    if not isinstance(whole.get("soa"), dict) or not whole.get("nameServers"):
        raise _odd(zone, "it has no SOA or no name servers, so it is not the whole zone")
    return whole


def _name_servers(found: object) -> tuple[str, ...]:
    """Their host names. Those that are missing cannot be asked; no write depends on them."""
    names = []
    for server in found if isinstance(found, list) else ():
        name = server.get("name") if isinstance(server, dict) else None
        with suppress(InvalidValue):
            names.append(to_name(name if isinstance(name, str) else ""))
    return tuple(names)


def _odd(zone: str, why: str) -> ProviderTemporary:
    return ProviderTemporary(
        f"AutoDNS gave an unusable answer about {zone}: {why}; nothing is concluded from it."
    )


class _Reader:
    """``refused``: names that are served by something else than records."""

    def __init__(self, zone: str, names: Collection[str], whole: Raw) -> None:
        self.refused: dict[str, Blocker] = {}
        self.owners: set[tuple[str, str]] = set()
        """The name and type of every record that was read."""
        self._zone = zone
        self._names = names
        self._whole = whole
        soa = whole["soa"]
        self._default_ttl = soa.get("ttl") if isinstance(soa, dict) else None

    def records(self, raws: Iterable[object]) -> Iterator[Record]:
        for raw in raws:
            if not isinstance(raw, dict) or not isinstance(rtype := raw.get("type"), str):
                raise _odd(self._zone, "a record has no type")
            name = self._owner(raw.get("name"))
            self.owners.add((name, rtype.upper()))
            if name in self._names:
                yield self._record(name, rtype.upper(), raw)

    def _record(self, name: str, rtype: str, raw: Raw) -> Record:
        value = raw.get("value")
        if rtype not in ("A", "AAAA") and (rtype != "TXT" or name != marker_name(self._zone)):
            target = str(value or "?")
            return Record(name, rtype, 0, self._absolute(target) if rtype == "CNAME" else target)
        if not isinstance(value, str):
            raise _odd(self._zone, f"a record at {name} has no value")
        return Record(name, rtype, self._ttl(raw.get("ttl")), value, raw)

    def main_address(self) -> Iterator[Record]:
        """The address of the apex that is no record, and that of www if it follows from it."""
        main = self._whole.get("main")
        text = main.get("address") if isinstance(main, dict) else main
        if text in (None, ""):
            return
        if not isinstance(main, dict) or not isinstance(text, str):
            raise _odd(self._zone, "its main address cannot be read")
        rtype = "AAAA" if ":" in text else "A"
        if (address := address_of(text, rtype)) is None:
            raise _odd(self._zone, "its main address is no address")
        # Documented default: true; where it is not said, www may well be served by it.
        is_www = self._whole.get("wwwInclude") is not False
        for name in (self._zone, *([f"www.{self._zone}"] if is_www else [])):
            self.owners.add((name, rtype))
            if name in self._names:
                yield Record(name, rtype, self._ttl(main.get("ttl")), address)
                self.refused[name] = Blocker(
                    f"{name} is served by the legacy main address {address} of {self._zone} at "
                    "AutoDNS, which no record can change",
                    "move that address into a record and empty 'main' (and set wwwInclude to "
                    "false) in the AutoDNS interface",
                )

    def refuse_free_text(self) -> None:
        """Lines of a zone file that are published in addition to the records, and that no PATCH
        changes. Names that have addresses there are refused."""
        lines = self._whole.get("freeText")
        if lines is None:
            return
        if not isinstance(lines, list) or not all(isinstance(line, str) for line in lines):
            raise _odd(self._zone, "its free text is no list of lines")
        owner = self._zone
        for line in "\n".join(lines).splitlines():
            words = line.partition(";")[0].split()
            if not words or words[0].upper() == "$TTL":
                continue
            types = {word.upper() for word in words}
            if not line[0].isspace():
                owner = self._owner(words[0])
            # $ORIGIN, $INCLUDE and $GENERATE may mean any name.
            is_any = words[0].startswith("$") or owner == marker_name(self._zone)
            for name in self._names:
                is_below = owner != self._zone and is_within(name, owner)
                if (
                    is_any
                    or (name == owner and not _AT_NAME.isdisjoint(types))
                    or (is_below and not _BELOW_NAME.isdisjoint(types))
                ):
                    self.refused[name] = Blocker(
                        f"{name} depends on the free text of {self._zone} at AutoDNS, which dnslb "
                        f"does not change ({line.strip()[:60]!r})",
                        "make a record of that line",
                    )

    def _owner(self, name: object) -> str:
        """Relative to the zone, unless it ends in a dot. For the apex it is empty or missing."""
        if name is None or name == "":
            return self._zone
        if not isinstance(name, str):
            raise _odd(self._zone, "the name of a record is no text")
        if name == "@":
            return self._zone
        lower = _to_ascii(name).lower()
        return lower[:-1] if lower[-1] == "." else f"{lower}.{self._zone}"

    def _absolute(self, target: str) -> str:
        return target[:-1] if target.endswith(".") else f"{target}.{self._zone}"

    def _ttl(self, ttl: object) -> int:
        """If it is missing or 0, the zone's default counts."""
        found = self._default_ttl if ttl is None or ttl == 0 else ttl
        if not isinstance(found, int) or isinstance(found, bool) or found < 0:
            raise _odd(self._zone, "the TTL of a record, or that of the SOA, is no number")
        return found


def _to_ascii(name: str) -> str:
    """A name with letters beyond ASCII in the form that DNS has, where it has one."""
    if name.isascii():
        return name
    try:
        return to_name(name) + ("." if name.endswith(".") else "")
    except InvalidValue:
        return name


# ------------------------------------------------------------------------------------- a change

Body = dict[str, list[object]]


def patch_body(zone: str, edits: Iterable[Edit]) -> Body:
    """Single records to add and to remove. Those that are right already are left alone. Records to
    remove are returned exactly as they were read, since it is documented nowhere whether TTL and
    preference must match."""
    adds: list[object] = []
    rems: list[object] = []
    for edit in edits:
        name, rtype = edit.key
        relative = "" if name == zone else name.removesuffix(f".{zone}")
        right = {record.value for record in edit.present if record.ttl == edit.ttl}
        stays = right & set(edit.values)
        rems += [r.raw for r in edit.present if r.value not in stays or r.ttl != edit.ttl]
        adds += [
            {"name": relative, "ttl": edit.ttl, "type": rtype, "value": value}
            for value in edit.values
            if value not in stays
        ]
    return {"resourceRecordsAdd": adds, "resourceRecordsRem": rems}
