"""Builds dynamic update messages (RFC 2136) in wire format. No I/O."""

import ipaddress
from collections.abc import Iterable
from typing import NamedTuple

from dnslb.model.caches import clearable_cache
from dnslb.net.dns.wire import (
    CLASS_ANY,
    CLASS_IN,
    CLASS_NONE,
    HEADER,
    MESSAGE_BYTES_MAX,
    OPCODE_UPDATE,
    QUESTION_STRUCT,
    RECORD_HEADER_STRUCT,
    RTYPES,
    encode_name,
)

_COMPRESSION_OFFSET_MAX = 0x3FFF
_TSIG_RESERVED_BYTES = 400
"""Bytes reserved for the TSIG record: key name, algorithm, MAC and fixed fields."""


class MessageTooLarge(ValueError):
    """The update does not fit into one DNS message."""


class Prerequisite(NamedTuple):
    """An update prerequisite: the RRset has exactly ``rdatas``, or is absent if they are empty."""

    name: str
    rtype: str
    rdatas: tuple[bytes, ...] = ()


def address_rdata(address: str) -> bytes:
    return ipaddress.ip_address(address).packed


@clearable_cache(1024)
def value_rdata(rtype: str, value: str) -> bytes:
    """Encode a canonical address or CNAME target as the rdata of a record of type ``rtype``."""
    return encode_name(value[:-1]) if rtype == "CNAME" else address_rdata(value)


def txt_rdata(text: str) -> bytes:
    """Encode ``text``, at most 255 ASCII characters, as the rdata of a TXT record."""
    data = text.encode("ascii")
    return bytes([len(data)]) + data


class DynamicUpdate:
    """A builder for one dynamic update message: prerequisites and changes (RFC 2136 2.4, 2.5)."""

    def __init__(self, zone: str) -> None:
        self._zone = zone
        self.prerequisites: list[Prerequisite] = []
        self._changes: list[tuple[str, int, int, int, bytes]] = []
        self._encoding_cache = (0, 0, b"")

    def require(self, *prerequisites: Prerequisite) -> None:
        """Add prerequisites, all of which must hold for the update to be applied."""
        self.prerequisites += prerequisites

    def delete_rrset(self, name: str, rtype: str) -> None:
        """Add a change that deletes an RRset, if it exists."""
        self._changes.append((name, RTYPES[rtype], CLASS_ANY, 0, b""))

    def delete_record(self, name: str, rtype: str, rdata: bytes) -> None:
        """Add a change that deletes one record from an RRset, if it exists."""
        self._changes.append((name, RTYPES[rtype], CLASS_NONE, 0, rdata))

    def add_record(self, name: str, rtype: str, ttl: int, rdata: bytes) -> None:
        """Add a change that adds one record to an RRset."""
        self._changes.append((name, RTYPES[rtype], CLASS_IN, ttl, rdata))

    def replace(self, name: str, rtype: str, ttl: int, rdatas: Iterable[bytes]) -> None:
        """Add changes that replace an RRset with ``rdatas``.

        A CNAME is only added, which replaces the old one (RFC 2136 3.4.2.2). In a zone that Knot
        3.2 signs, deleting the CNAME first makes the server ignore the new one and report success.
        """
        if rtype != "CNAME":
            self.delete_rrset(name, rtype)
        for rdata in rdatas:
            self.add_record(name, rtype, ttl, rdata)

    def to_wire(self, message_id: int) -> bytes:
        """Serialize the complete update. Raises `MessageTooLarge` if it does not fit."""
        condition_count, changes, wire = self._encoding_cache
        if not wire or (condition_count, changes) != (len(self.prerequisites), len(self._changes)):
            # Cache the encoded message, which is needed for the size check and again for sending.
            # Prerequisites and changes are only ever appended, so their counts identify the
            # content.
            wire = self._to_wire(0, self._changes)
            self._encoding_cache = (len(self.prerequisites), len(self._changes), wire)
        return message_id.to_bytes(2, "big") + wire[2:]

    def to_dry_run_wire(self, message_id: int) -> bytes:
        """Serialize only the prerequisites, as a dry run. May raise `MessageTooLarge`."""
        return self._to_wire(message_id, [])

    def _to_wire(self, message_id: int, changes: list[tuple[str, int, int, int, bytes]]) -> bytes:
        writer = _CompressingBuffer(self._zone)
        conditions = [_prerequisite_records(prerequisite) for prerequisite in self.prerequisites]
        condition_count = sum(len(records) for records in conditions)
        writer.buffer += HEADER.pack(message_id, OPCODE_UPDATE, 1, condition_count, len(changes), 0)
        writer.write_name(self._zone)
        writer.buffer += QUESTION_STRUCT.pack(RTYPES["SOA"], CLASS_IN)
        for records in (*conditions, changes):
            for name, rtype, rclass, ttl, rdata in records:
                writer.write_name(name)
                writer.buffer += RECORD_HEADER_STRUCT.pack(rtype, rclass, ttl, len(rdata))
                writer.buffer += rdata
        if len(writer.buffer) > MESSAGE_BYTES_MAX - _TSIG_RESERVED_BYTES:
            raise MessageTooLarge(f"{len(writer.buffer)} bytes")
        return bytes(writer.buffer)


def _prerequisite_records(prerequisite: Prerequisite) -> list[tuple[str, int, int, int, bytes]]:
    rtype = RTYPES[prerequisite.rtype]
    if not prerequisite.rdatas:
        return [(prerequisite.name, rtype, CLASS_NONE, 0, b"")]
    # A prerequisite's TTL must be 0; anything else is a format error (RFC 2136 3.2.4).
    return [(prerequisite.name, rtype, CLASS_IN, 0, rdata) for rdata in prerequisite.rdatas]


class _CompressingBuffer:
    """A message buffer that writes domain names with DNS name compression."""

    def __init__(self, zone: str) -> None:
        self.buffer = bytearray()
        self._zone = zone
        self._name_offsets: dict[str, int] = {}

    def write_name(self, name: str) -> None:
        offset = self._name_offsets.get(name)
        if offset is not None:
            self.buffer += (0xC000 | offset).to_bytes(2, "big")
            return
        if len(self.buffer) <= _COMPRESSION_OFFSET_MAX:
            self._name_offsets[name] = len(self.buffer)
        zone = self._zone
        if name != zone and name.endswith("." + zone):
            self.buffer += encode_name(name[: -len(zone) - 1])[:-1]
            self.write_name(zone)
        else:
            self.buffer += encode_name(name)
