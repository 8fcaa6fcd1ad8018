"""Encodes and parses DNS messages (RFC 1035) and their TSIG signatures (RFC 8945).

All name server responses are parsed here rather than by dnspython, which blocks the event loop for
too long (`docs/internals/providers.md`). No I/O: message ids and the time are passed in. A message
that is malformed, does not match the request or is not properly signed raises `BadMessage`, and
never gives a partial result.
"""

import hmac
import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import NamedTuple

import dns.rcode
lazy from dns import name as dns_name
lazy from dns.exception import DNSException

MESSAGE_BYTES_MAX = 65_535
NAME_BYTES_MAX = 255
EDNS_PAYLOAD_BYTES_MAX = 1232
"""The EDNS payload size that avoids IP fragmentation (DNS flag day 2020).

Larger responses use TCP.
"""
FUDGE_S = 300
"""The clock skew that TSIG allows between client and server."""
UNSIGNED_MESSAGES_MAX = 99
"""Maximum number of consecutive unsigned messages in a signed transfer (RFC 8945 5.3.1)."""
A = 1
NS = 2
CNAME = 5
SOA = 6
MX = 15
TXT = 16
AAAA = 28
SRV = 33
DNAME = 39
DS = 43
RRSIG = 46
HTTPS = 65
RTYPES = {"A": A, "NS": NS, "CNAME": CNAME, "SOA": SOA, "MX": MX, "TXT": TXT, "AAAA": AAAA}
RTYPES |= {"SRV": SRV, "HTTPS": HTTPS, "AXFR": 252, "ANY": 255, "CAA": 257}
_OPT = 41
_TSIG = 250
CLASS_IN = 1
CLASS_CHAOS = 3
CLASS_NONE = 254
CLASS_ANY = 255
RESPONSE = 0x8000
AUTHORITATIVE = 0x0400
TRUNCATED = 0x0200
_RECURSION_DESIRED = 0x0100
_OPCODE = 0x7800
OPCODE_UPDATE = 5 << 11
ANSWER_SECTION = 1
AUTHORITY_SECTION = 2

HEADER = struct.Struct("!6H")
RECORD_HEADER_STRUCT = struct.Struct("!HHIH")
QUESTION_STRUCT = struct.Struct("!HH")
_TTL_MAX = 0x7FFF_FFFF
"""The largest valid TTL. Larger values are treated as 0 (RFC 2181 8)."""
_COMPRESSION_POINTERS_MAX = 127
_ADDRESS_BYTES = {A: 4, AAAA: 16}
_RDATA_LAYOUTS = {NS: (0, 1, 0), CNAME: (0, 1, 0), DNAME: (0, 1, 0), MX: (2, 1, 0), SRV: (6, 1, 0)}
_RDATA_LAYOUTS[SOA] = (0, 2, 20)
"""The layout of record types that contain names: leading bytes, number of names, trailing bytes."""
_RCODES_WITHOUT_QUESTION = frozenset(
    {dns.rcode.FORMERR, dns.rcode.SERVFAIL, dns.rcode.NOTIMP, dns.rcode.REFUSED}
)
_LENGTH_PREFIXES = {size: bytes([size]) for size in range(1, 64)}
_PLAIN_LABEL_PATTERN = re.compile(rb"[A-Za-z0-9_*-]+")


class BadMessage(ValueError):
    """A received message is not a valid response. The exception's text gives the reason."""


class NotSigned(BadMessage):
    """The response to a signed request has no TSIG signature."""


class TsigRejected(BadMessage):
    """The server rejected the request's TSIG signature.

    ``code`` is the TSIG error, such as `BADKEY`.
    """

    def __init__(self, code: str) -> None:
        super().__init__(f"the server rejected the TSIG signature ({code})")
        self.code = code


# -------------------------------------------------------------------------------------- names


def encode_name(name: str) -> bytes:
    """Encode a domain name in wire format. Raises `ValueError` if the name is invalid."""
    try:
        if "\\" not in name:
            labels = name.encode("ascii").split(b".")
            wire_name = b"".join([_LENGTH_PREFIXES[len(label)] + label for label in labels]) + b"\0"
            if len(wire_name) <= NAME_BYTES_MAX:
                return wire_name
    except KeyError, UnicodeEncodeError:
        pass

    try:
        return dns_name.from_text(name).to_wire() or b""
    except DNSException as error:
        raise ValueError(str(error)) from error


def decode_name(wire_name: bytes) -> str:
    """Decode an uncompressed wire-format name into text, without the trailing dot."""
    labels = []
    offset = 0
    while label_length := wire_name[offset]:
        labels.append(wire_name[offset + 1 : offset + 1 + label_length])
        offset += label_length + 1
    if _PLAIN_LABEL_PATTERN.fullmatch(b"".join(labels)):
        return b".".join(labels).decode("ascii")

    return dns_name.from_wire(wire_name, 0)[0].to_text(omit_final_dot=True)


def decompress_name(
    message: bytes, offset: int, suffixes: dict[int, bytes], depth: int = 0
) -> tuple[bytes, int]:
    """Decompress the name at ``offset``; return it and the offset that follows it.

    ``suffixes`` caches the targets of the message's compression pointers. Raises `BadMessage` or
    `IndexError` if the name is malformed.
    """
    start = offset
    labels: list[bytes] = []
    while label_length := message[offset]:
        if label_length >= 0xC0:
            target = (label_length & 0x3F) << 8 | message[offset + 1]
            # Allow only backward pointers, to a limited depth, to rule out loops (RFC 1035 4.1.4).
            if target >= start or depth > _COMPRESSION_POINTERS_MAX:
                raise BadMessage("a name in the response has an invalid compression pointer")
            tail = suffixes.get(target)
            if tail is None:
                tail = suffixes[target] = decompress_name(message, target, suffixes, depth + 1)[0]
            return (_join_labels(labels, tail) if labels else tail), offset + 2
        if label_length > 63:
            raise BadMessage("a name in the response is malformed")
        labels.append(message[offset : offset + label_length + 1])
        offset += label_length + 1
    return _join_labels(labels, b"\0"), offset + 1


def _join_labels(labels: list[bytes], tail: bytes) -> bytes:
    name = b"".join(labels) + tail
    if len(name) > NAME_BYTES_MAX:
        raise BadMessage("a name in the response is too long")
    return name


# ----------------------------------------------------------------------------------- requests


class TsigSigner(NamedTuple):
    """A TSIG key, prepared for signing.

    ``name`` and ``algorithm`` are in lowercase wire format. ``digest`` is the hash's name in
    `hashlib`.
    """

    name: bytes
    algorithm: bytes
    digest: str
    secret: bytes

    def __repr__(self) -> str:
        return f"<signer {decode_name(self.name)}>"


@lru_cache(maxsize=16)
def make_signer(name: str, algorithm: str, secret: bytes) -> TsigSigner:
    """Prepare a TSIG key. Both names must be lowercase, and the HMAC's hash known to `hashlib`."""
    digest = algorithm.removeprefix("hmac-")
    return TsigSigner(encode_name(name), encode_name(algorithm), digest, secret)


@dataclass(frozen=True, slots=True)
class DnsRequest:
    """An encoded DNS request, with the data needed to verify its response."""

    wire: bytes
    mac: bytes = b""
    """The request's TSIG MAC, which the response's signature covers."""
    signer: TsigSigner | None = None
    signed_wall: float = 0.0
    """The local Unix time at which the request was signed."""

    @property
    def id(self) -> int:
        return int.from_bytes(self.wire[:2], "big")

    @property
    def is_update(self) -> bool:
        return self.wire[2] << 8 & _OPCODE == OPCODE_UPDATE

    @property
    def zone(self) -> bytes:
        """The zone of an update request, in wire format.

        It is the message's first name (RFC 2136 2.3).
        """
        return self.wire[HEADER.size : self.wire.index(0, HEADER.size) + 1]


def encode_query(
    name: str,
    rtype: str,
    message_id: int,
    rclass: int = CLASS_IN,
    *,
    recursive: bool = False,
    edns: bool = False,
    dnssec_ok: bool = False,
) -> bytes:
    """Encode a DNS query.

    ``recursive`` sets the RD flag. ``edns`` allows larger UDP responses (RFC 6891), and
    ``dnssec_ok`` requests the zone's DNSSEC signatures (only with ``edns``).
    """
    question = encode_name(name) + QUESTION_STRUCT.pack(RTYPES[rtype], rclass)
    flags = _RECURSION_DESIRED if recursive else 0
    if not edns:
        return HEADER.pack(message_id, flags, 1, 0, 0, 0) + question
    opt_record = b"\0" + RECORD_HEADER_STRUCT.pack(_OPT, EDNS_PAYLOAD_BYTES_MAX, dnssec_ok << 15, 0)
    return HEADER.pack(message_id, flags, 1, 0, 0, 1) + question + opt_record


_TSIG_CLASS_AND_TTL = b"\0\xff\0\0\0\0"
"""The TSIG record's class (ANY) and TTL (0), as they enter the MAC."""
_TSIG_NO_ERROR = b"\0\0\0\0"
"""The TSIG error and other-data length fields, both zero."""
_TSIG_ERRORS = {16: "BADSIG", 17: "BADKEY", 18: "BADTIME", 22: "BADTRUNC"}


def sign_request(msg: bytes, signer: TsigSigner | None, now_s: float) -> DnsRequest:
    """Append a TSIG record to a message (RFC 8945 4.2, 4.3.3), or leave it unsigned if there is no
    key.

    ``now_s`` is the current Unix time, which the server compares with its own.
    """
    if signer is None:
        return DnsRequest(msg)
    name = signer.name
    algorithm = signer.algorithm
    time_fields = int(now_s).to_bytes(6, "big") + FUDGE_S.to_bytes(2, "big")
    signed_data = msg + name + _TSIG_CLASS_AND_TTL + algorithm + time_fields + _TSIG_NO_ERROR
    mac = hmac.digest(signer.secret, signed_data, signer.digest)
    rdata = algorithm + time_fields + len(mac).to_bytes(2, "big") + mac + msg[:2] + _TSIG_NO_ERROR
    arcount = int.from_bytes(msg[10:12], "big") + 1
    record = name + RECORD_HEADER_STRUCT.pack(_TSIG, CLASS_ANY, 0, len(rdata)) + rdata
    return DnsRequest(msg[:10] + arcount.to_bytes(2, "big") + msg[12:] + record, mac, signer, now_s)


# ------------------------------------------------------------------------------------ answers


type Record = tuple[int, bytes, int, int, int, int]
"""A parsed record: section, owner (lowercase wire format), type, TTL, and the start and end offsets
of its data.
"""


class TsigLocation(NamedTuple):
    """The owner of a TSIG record, its start offset, and the start and end offsets of its data."""

    owner: bytes
    start: int
    data_start: int
    end: int


class DnsMessageReader:
    """Parses a DNS message one record at a time.

    ``tsig`` and the extended ``rcode`` are available only after all records have been read.
    ``end_offset`` is the offset up to which the message has been parsed.
    """

    def __init__(self, wire: bytes) -> None:
        self.wire = wire
        self.tsig: TsigLocation | None = None
        self._rclass: int | None = CLASS_IN
        self._suffixes_by_offset: dict[int, bytes] = {}
        try:
            self.id, self.flags, self._question_count, *self._counts = HEADER.unpack_from(wire)
            self.rcode = self.flags & 15
            offset = HEADER.size
            for _ in range(self._question_count):
                offset = name_end_offset(wire, offset) + QUESTION_STRUCT.size
            self.end_offset = offset
        except (IndexError, struct.error) as error:
            raise BadMessage("the response is malformed") from error

    def check_is_response_to(self, request: DnsRequest, *, is_transfer: bool = False) -> None:
        """Raise `BadMessage` unless this message is a response to ``request``.

        The messages of a zone transfer may omit the question (RFC 5936 2.2.1).
        """
        opcode = request.wire[2] << 8 & _OPCODE
        is_match = self.id == request.id and self.flags & (RESPONSE | _OPCODE) == RESPONSE | opcode
        if is_match and request.is_update:
            self._rclass = None  # An update's response may echo records of any class.
        elif is_match:
            if self._question_count:
                # Comparing bytes is safe: the first name is never compressed, and lower() does not
                # change length bytes, which are below 64.
                question_slice = slice(HEADER.size, self.end_offset)
                echoed_bytes = self.wire[question_slice]
                query = request.wire[question_slice]
                is_same = echoed_bytes.lower() == query.lower() and echoed_bytes[-4:] == query[-4:]
                is_match = self._question_count == 1 and is_same
                self._rclass = int.from_bytes(echoed_bytes[-2:], "big")
            else:
                is_match = is_transfer or self.rcode in _RCODES_WITHOUT_QUESTION
        if not is_match:
            raise BadMessage("the response does not match the request")

    def records(self) -> Iterator[Record]:
        """Yield the records of the answer and authority sections."""
        wire = self.wire
        pos = self.end_offset
        suffixes_by_offset = self._suffixes_by_offset
        *section_counts, additional_count = self._counts
        try:
            for section, record_count in enumerate(section_counts, ANSWER_SECTION):
                for _ in range(record_count):
                    owner, pos = decompress_name(wire, pos, suffixes_by_offset)
                    rtype, rclass, ttl, rdata_length = RECORD_HEADER_STRUCT.unpack_from(wire, pos)
                    if self._rclass not in (rclass, None):
                        raise BadMessage("the response has a record of an unexpected DNS class")
                    start = pos + RECORD_HEADER_STRUCT.size
                    pos = start + rdata_length
                    yield section, owner.lower(), rtype, ttl if ttl <= _TTL_MAX else 0, start, pos
            self._read_additional(pos, additional_count)
        except (IndexError, struct.error) as error:
            raise BadMessage("the response is malformed") from error
        if self.end_offset > len(wire):
            raise BadMessage("the response is malformed")

    def _read_additional(self, offset: int, record_count: int) -> None:
        """Scan the additional section for the TSIG record and the extended rcode."""
        wire = self.wire
        for remaining_count in range(record_count, 0, -1):
            start, offset = offset, name_end_offset(wire, offset)
            rtype, rclass, ttl, rdata_length = RECORD_HEADER_STRUCT.unpack_from(wire, offset)
            offset += RECORD_HEADER_STRUCT.size
            if rtype == _OPT:
                self.rcode |= ttl >> 24 << 4
            elif rtype == _TSIG:
                if (remaining_count, rclass, ttl) != (1, CLASS_ANY, 0):
                    raise BadMessage(
                        "the response's TSIG signature is malformed or is not the last record"
                    )
                owner = decompress_name(wire, start, {})[0]
                self.tsig = TsigLocation(owner.lower(), start, offset, offset + rdata_length)
            offset += rdata_length
        self.end_offset = offset

    def read_rdata(self, rtype: int, offset: int, end: int) -> bytes:
        """Validate and return a record's data, with any names in it decompressed."""
        wire = self.wire
        if end > len(wire):
            raise BadMessage("the response is malformed")
        rdata_length = end - offset
        if (layout := _RDATA_LAYOUTS.get(rtype)) is None:
            has_valid_length = rdata_length == _ADDRESS_BYTES.get(rtype, rdata_length)
            if has_valid_length and (rtype != TXT or _is_valid_txt_rdata(wire, offset, end)):
                return wire[offset:end]
            raise BadMessage("the response is malformed")
        prefix_size, name_count, suffix_size = layout
        parts = [wire[offset : offset + prefix_size]]
        offset += prefix_size
        try:
            for _ in range(name_count):
                name, offset = decompress_name(wire, offset, self._suffixes_by_offset)
                parts.append(name)
        except IndexError as error:
            raise BadMessage("the response is malformed") from error
        if offset + suffix_size != end:
            raise BadMessage("the response is malformed")
        return b"".join([*parts, wire[offset:end]])


def name_end_offset(message: bytes, offset: int) -> int:
    """Return the offset just past the name at ``offset``. Raises `IndexError` if truncated."""
    while label_length := message[offset]:
        if label_length >= 0xC0:
            return offset + 2
        offset += label_length + 1
    return offset + 1


def _is_valid_txt_rdata(message: bytes, offset: int, end: int) -> bool:
    """Return whether TXT record data consists of one or more complete strings."""
    if offset == end:
        return False
    while offset < end:
        offset += 1 + message[offset]
    return offset == end


class TsigVerifier:
    """Verifies the TSIG signatures of all response messages to one request (RFC 8945 5.3.1)."""

    def __init__(self, request: DnsRequest) -> None:
        self._signer = request.signer
        self._mac = request.mac
        self._signed_wall = request.signed_wall
        self._running_hmac: hmac.HMAC | None = None
        self._is_first = True
        self._unsigned_count = 0

    def verify_message(self, message: DnsMessageReader, *, is_last: bool = True) -> int | None:
        """Verify the next message, whose records must already have been read.

        Returns the server's signing time, or None if the message is legitimately unsigned.
        """
        signer = self._signer
        tsig = message.tsig
        wire = message.wire
        if signer is None:
            if tsig is not None:
                raise BadMessage("the response is signed with an unknown key")
            return None
        if tsig is None:
            self._add_unsigned(wire, signer, is_last=is_last)
            return None
        algorithm, times, mac, original_id, error = _split_tsig_data(wire, tsig)
        if tsig.owner != signer.name:
            raise BadMessage("the response is signed with an unknown key")
        if code := int.from_bytes(error[:2], "big"):
            raise TsigRejected(_TSIG_ERRORS.get(code, "TSIG error"))
        arcount = int.from_bytes(wire[10:12], "big") - 1
        signed_data = original_id + wire[2:10] + arcount.to_bytes(2, "big") + wire[12 : tsig.start]
        if self._is_first:
            signed_data += signer.name + _TSIG_CLASS_AND_TTL + signer.algorithm + times + error
        else:
            signed_data += times
        if self._running_hmac is None:
            expected = hmac.digest(signer.secret, _pack_mac(self._mac) + signed_data, signer.digest)
        else:
            self._running_hmac.update(signed_data)
            expected = self._running_hmac.digest()
        if algorithm != signer.algorithm or not hmac.compare_digest(expected, mac):
            raise BadMessage("the response's TSIG signature fails to verify")
        signed_wall = int.from_bytes(times[:6], "big")
        fudge_s = int.from_bytes(times[6:], "big")
        # Compare with the request's signing time: the local clock may have jumped since then.
        if abs(signed_wall - self._signed_wall) > fudge_s:
            raise BadMessage("the response's TSIG timestamp is outside the allowed clock skew")
        self._mac = mac
        self._running_hmac = None
        self._is_first = False
        self._unsigned_count = 0
        return signed_wall

    def _add_unsigned(self, message: bytes, signer: TsigSigner, *, is_last: bool) -> None:
        """Accept an unsigned message of a zone transfer, which the next signature must cover."""
        self._unsigned_count += 1
        if self._is_first or self._unsigned_count > UNSIGNED_MESSAGES_MAX:
            raise NotSigned("the response is not signed")
        if is_last:
            raise NotSigned("the last message of the response is not signed")
        if self._running_hmac is None:
            self._running_hmac = hmac.new(signer.secret, _pack_mac(self._mac), signer.digest)
        self._running_hmac.update(message)


def _pack_mac(mac: bytes) -> bytes:
    return len(mac).to_bytes(2, "big") + mac


def _split_tsig_data(msg: bytes, tsig: TsigLocation) -> tuple[bytes, bytes, bytes, bytes, bytes]:
    """Split TSIG data into algorithm, time and fudge, MAC, original id, and error with the rest."""
    try:
        algorithm, offset = decompress_name(msg, tsig.data_start, {})
        mac_pos = offset + 10
        mac_end = mac_pos + int.from_bytes(msg[mac_pos - 2 : mac_pos], "big")
        other_length = int.from_bytes(msg[mac_end + 4 : mac_end + 6], "big")
    except IndexError as error:
        raise BadMessage("the response's TSIG signature is malformed") from error
    if mac_end + 6 + other_length != tsig.end:
        raise BadMessage("the response's TSIG signature is malformed")
    times = msg[offset : offset + 8]
    original_id = msg[mac_end : mac_end + 2]
    return algorithm.lower(), times, msg[mac_pos:mac_end], original_id, msg[mac_end + 2 : tsig.end]


class ParsedRRset(NamedTuple):
    """An RRset in wire format, with a lowercase ``owner`` and decompressed ``rdatas``."""

    owner: bytes
    rtype: int
    ttl: int
    rdatas: tuple[bytes, ...] = ()


class DnsResponse(NamedTuple):
    """A parsed and verified DNS response."""

    flags: int
    rcode: dns.rcode.Rcode
    answer: tuple[ParsedRRset, ...] = ()
    authority: tuple[ParsedRRset, ...] = ()
    signed_wall: int | None = None
    """The server's TSIG signing time, or None if the request was unsigned."""

    def find_rrset(self, name: str, rtype: int) -> ParsedRRset | None:
        """Return the answer section's RRset with this name and type, or None."""
        return self.find_by_owner(encode_name(name.lower()), rtype)

    def find_by_owner(self, owner: bytes, rtype: int) -> ParsedRRset | None:
        """Return an RRset like `find_rrset`, given its owner in lowercase wire format."""
        for rrset in self.answer:
            if rrset.rtype == rtype and rrset.owner == owner:
                return rrset
        return None


to_rcode = lru_cache(maxsize=32)(dns.rcode.Rcode.make)


def parse_response(
    raw_response: bytes, request: DnsRequest, *, ignore_trailing: bool = False
) -> DnsResponse:
    """Parse and verify the response to ``request``.

    The records in an update's response are omitted.
    """
    message = DnsMessageReader(raw_response)
    message.check_is_response_to(request)
    ttl_by_key: dict[tuple[int, bytes, int], int] = {}
    rdatas_by_key: dict[tuple[int, bytes, int], dict[bytes, None]] = {}
    is_update = request.is_update
    for section, owner, rtype, ttl, start, end in message.records():
        if not is_update:
            key = section, owner, rtype
            if ttl < ttl_by_key.setdefault(key, ttl):
                ttl_by_key[key] = ttl
            rdatas_by_key.setdefault(key, {})[message.read_rdata(rtype, start, end)] = None
    signed_at = TsigVerifier(request).verify_message(message)
    if message.end_offset != len(raw_response) and not ignore_trailing:
        raise BadMessage("the response has trailing bytes")
    sections: dict[int, list[ParsedRRset]] = {ANSWER_SECTION: [], AUTHORITY_SECTION: []}
    for key, rrset_rdatas in rdatas_by_key.items():
        sections[key[0]].append(ParsedRRset(key[1], key[2], ttl_by_key[key], tuple(rrset_rdatas)))
    answer = tuple(sections[ANSWER_SECTION])
    authority = tuple(sections[AUTHORITY_SECTION])
    return DnsResponse(message.flags, to_rcode(message.rcode), answer, authority, signed_at)
