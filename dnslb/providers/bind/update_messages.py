"""Updates of a zone (RFC 2136), written as bytes. Pure."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass

from dnslb.net.dns.wire import (
    ANY,
    HEADER,
    IN,
    MESSAGE_BYTES_MAX,
    NONE,
    QUESTION,
    RECORD,
    RTYPES,
    UPDATE,
    name_wire,
)

_POINTER_MAX = 0x3FFF
_TSIG_ROOM = 400  # key name, algorithm name and MAC at their longest, and the fixed rest


class MessageTooLarge(ValueError):
    """More than one DNS message can hold."""


@dataclass(frozen=True, slots=True)
class Prerequisite:
    """What is believed of one RRset: it holds exactly ``rdatas``; none at all when empty."""

    name: str
    rtype: str
    rdatas: tuple[bytes, ...] = ()


def address_rdata(address: str) -> bytes:
    return ipaddress.ip_address(address).packed


def text_rdata(text: str) -> bytes:
    """One string of at most 255 bytes."""
    data = text.encode("ascii")
    return bytes([len(data)]) + data


class Update:
    """An update of one zone in the making. It means exactly the prerequisites and changes
    that it was given (RFC 2136 2.4 and 2.5)."""

    def __init__(self, zone: str) -> None:
        self._zone = zone
        self.prerequisites: list[Prerequisite] = []
        self._changes: list[tuple[str, int, int, int, bytes]] = []
        self._written = (0, 0, b"")

    def require(self, *prerequisites: Prerequisite) -> None:
        """The update takes place only if these hold, all of them."""
        self.prerequisites += prerequisites

    def delete(self, name: str, rtype: str) -> None:
        """Removes an RRset, if there is one."""
        self._changes.append((name, RTYPES[rtype], ANY, 0, b""))

    def discard(self, name: str, rtype: str, rdata: bytes) -> None:
        """Removes one record of an RRset, if it is there."""
        self._changes.append((name, RTYPES[rtype], NONE, 0, rdata))

    def replace(self, name: str, rtype: str, ttl: int, rdatas: Iterable[bytes]) -> None:
        """Puts this RRset in the place of what is there."""
        self.delete(name, rtype)
        for rdata in rdatas:
            self._changes.append((name, RTYPES[rtype], IN, ttl, rdata))

    def to_wire(self, message_id: int) -> bytes:
        """The whole update. Raises `MessageTooLarge`."""
        conditions, changes, wire = self._written
        if not wire or (conditions, changes) != (len(self.prerequisites), len(self._changes)):
            # Kept, since its size is asked for first; there are only ever more of both.
            wire = self._to_wire(0, self._changes)
            self._written = (len(self.prerequisites), len(self._changes), wire)
        return message_id.to_bytes(2, "big") + wire[2:]

    def to_rehearsal(self, message_id: int) -> bytes:
        """The prerequisites alone, which change nothing. Raises `MessageTooLarge`."""
        return self._to_wire(message_id, [])

    def _to_wire(self, message_id: int, changes: list[tuple[str, int, int, int, bytes]]) -> bytes:
        names = _Names(self._zone)
        conditions = [_condition(prerequisite) for prerequisite in self.prerequisites]
        count = sum(len(records) for records in conditions)
        names.out += HEADER.pack(message_id, UPDATE, 1, count, len(changes), 0)
        names.write(self._zone)
        names.out += QUESTION.pack(RTYPES["SOA"], IN)
        for records in (*conditions, changes):
            for name, rtype, rclass, ttl, rdata in records:
                names.write(name)
                names.out += RECORD.pack(rtype, rclass, ttl, len(rdata))
                names.out += rdata
        if len(names.out) > MESSAGE_BYTES_MAX - _TSIG_ROOM:
            raise MessageTooLarge(f"{len(names.out)} bytes")
        return bytes(names.out)


def _condition(prerequisite: Prerequisite) -> list[tuple[str, int, int, int, bytes]]:
    rtype = RTYPES[prerequisite.rtype]
    if not prerequisite.rdatas:
        return [(prerequisite.name, rtype, NONE, 0, b"")]
    # The TTL of a prerequisite must be 0, else it is a format error (RFC 2136 3.2.4).
    return [(prerequisite.name, rtype, IN, 0, rdata) for rdata in prerequisite.rdatas]


class _Names:
    """Bytes in the making, in which a name that stands there already is pointed to."""

    def __init__(self, zone: str) -> None:
        self.out = bytearray()
        self._zone = zone
        self._places: dict[str, int] = {}

    def write(self, name: str) -> None:
        place = self._places.get(name)
        if place is not None:
            self.out += (0xC000 | place).to_bytes(2, "big")
            return
        if len(self.out) <= _POINTER_MAX:
            self._places[name] = len(self.out)
        zone = self._zone
        if name != zone and name.endswith("." + zone):
            self.out += name_wire(name[: -len(zone) - 1])[:-1]
            self.write(zone)
        else:
            self.out += name_wire(name)
