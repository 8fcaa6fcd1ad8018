"""The DNS message parser agrees with dnspython, and rejects corrupt messages."""

import random
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rrset
import pytest
import trio
from hypothesis import given, strategies as st

from dnslb.net.dns.wire import (
    CLASS_CHAOS,
    CLASS_IN,
    BadMessage,
    DnsRequest,
    DnsResponse,
    NotSigned,
    ParsedRRset,
    decode_name,
    encode_name,
    encode_query,
    parse_response,
    sign_request,
)
from dnslb.providers.bind.primary_server import TsigKey
from dnslb.providers.bind.update_messages import DynamicUpdate, Prerequisite
from tests.system.servers.named import (
    ADMIN_KEY,
    DNSLB_TSIG_KEY,
    Named,
    NamedZone,
    StartNamed,
    start_named,
    to_dnspython_key,
)

__all__ = ["start_named"]
ZONE, WWW = "example.org", "www.example.org"
ZONE_RECORDS_TEXT = (
    "www 60 A 192.0.2.1\nwww 60 A 192.0.2.2\nwww 60 AAAA 2001:db8::1\n"
    '_dnslb 60 TXT "some text"\nalias CNAME WWW.other\nsub NS ns.sub\n'
    "ns.sub A 192.0.2.3\nmixed TXT a b\n*.wild A 192.0.2.4\n@ MX 5 www\nrenamed DNAME www\n"
)
QUESTIONS = [
    (WWW, "A"),
    ("WWW.Example.ORG", "AAAA"),
    (WWW, "TXT"),
    (WWW, "SOA"),
    (ZONE, "SOA"),
    (ZONE, "NS"),
    (ZONE, "MX"),
    (f"_dnslb.{ZONE}", "TXT"),
    (f"none.{ZONE}", "A"),
    (f"mixed.{ZONE}", "TXT"),
    (f"a.sub.{ZONE}", "A"),
    (f"a.wild.{ZONE}", "A"),
    (f"a.renamed.{ZONE}", "A"),
    (f"alias.{ZONE}", "A"),
    (f"alias.{ZONE}", "CNAME"),
    ("elsewhere.test", "A"),
]


async def send_query(server: Named, request: DnsRequest) -> bytes:
    async with await trio.open_tcp_stream(*server.address) as stream:
        await stream.send_all(len(request.wire).to_bytes(2, "big") + request.wire)
        data = b""
        while len(data) < 2 or len(data) < 2 + int.from_bytes(data[:2], "big"):
            data += await stream.receive_some()
        return data[2:]


def parse_with_dnspython(
    raw_response: bytes, request: DnsRequest, key: TsigKey | None = None
) -> DnsResponse:
    """Parse a message with dnspython, and let its errors propagate."""
    keyring = {to_dnspython_key(key).name: to_dnspython_key(key)} if key else {}
    message = dns.message.from_wire(raw_response, keyring=keyring, request_mac=request.mac)
    sections = (
        tuple(
            ParsedRRset(
                rrset.name.to_digestable(),
                int(rrset.rdtype),
                rrset.ttl,
                tuple(rdata.to_wire() for rdata in rrset),
            )
            for rrset in section
        )
        for section in (message.answer, message.authority)
    )
    signed_at = message.tsig[0].time_signed if message.tsig else None
    return DnsResponse(int(message.flags), message.rcode(), *sections, signed_at)


@pytest.mark.slow
@pytest.mark.parametrize(
    "key", [None, DNSLB_TSIG_KEY, ADMIN_KEY], ids=["plain", "sha256", "sha512"]
)
async def test_bind_responses_parse_the_same_as_with_dnspython(
    start_named: StartNamed, key: TsigKey | None
) -> None:
    server = start_named(NamedZone(ZONE, ZONE_RECORDS_TEXT))
    update = DynamicUpdate(ZONE)
    update.replace(WWW, "A", 60, [b"\x01\x02\x03\x04"])
    request_builders: list[Callable[[int], bytes]] = [
        partial(encode_query, *question) for question in QUESTIONS
    ]
    request_builders += [update.to_dry_run_wire, update.to_wire]
    request_builders.append(
        lambda query_id: encode_query(WWW, "A", query_id, edns=True, dnssec_ok=True)
    )
    for build_request in request_builders:
        request = sign_request(build_request(7), key.signer if key else None, time.time())
        raw_response = await send_query(server, request)
        assert parse_response(raw_response, request) == parse_with_dnspython(
            raw_response, request, key
        )


def build_response(
    request: DnsRequest, *rrsets: dns.rrset.RRset, key: TsigKey | None = None
) -> bytes:
    keyring = {to_dnspython_key(key).name: to_dnspython_key(key)} if key else {}
    query_message = dns.message.from_wire(request.wire, keyring=keyring)
    message = dns.message.make_response(query_message)
    message.answer = list(rrsets)
    raw_response = message.to_wire()
    assert raw_response is not None
    return raw_response


ADDRESS_RRSET = dns.rrset.from_text(f"{WWW}.", 60, "IN", "A", "192.0.2.1", "192.0.2.2")
TEXT = dns.rrset.from_text(f"{WWW}.", 60, "IN", "TXT", '"some words" "more"')
CNAME_RRSET = dns.rrset.from_text(f"{WWW}.", 60, "IN", "CNAME", f"a.{ZONE}.")
UNSIGNED_REQUEST = DnsRequest(encode_query(WWW, "A", 7))


@pytest.mark.slow
def test_tampering_with_any_byte_of_signed_response_is_detected() -> None:
    now = time.time()
    request = sign_request(encode_query(WWW, "A", 7), DNSLB_TSIG_KEY.signer, now)
    raw_response = build_response(request, ADDRESS_RRSET, TEXT, key=DNSLB_TSIG_KEY)
    valid_response = parse_response(raw_response, request)
    assert valid_response.signed_wall is not None
    for offset in range(len(raw_response)):
        for bit in range(8):
            tampered_wire = bytearray(raw_response)
            tampered_wire[offset] ^= 1 << bit
            try:
                assert parse_response(bytes(tampered_wire), request) == valid_response
            except BadMessage:
                continue
            # Names are signed in lower case, so that the case of a letter is nothing.
            assert bytes(tampered_wire).lower() == raw_response.lower()
    for end in range(len(raw_response)):
        with pytest.raises(BadMessage):
            parse_response(raw_response[:end], request)


def test_signature_is_valid_only_for_its_request_key_and_time() -> None:
    now = time.time()
    request = sign_request(encode_query(WWW, "A", 7), DNSLB_TSIG_KEY.signer, now)
    raw_response = build_response(request, ADDRESS_RRSET, key=DNSLB_TSIG_KEY)
    other_request = sign_request(encode_query(WWW, "A", 7), DNSLB_TSIG_KEY.signer, now - 1)
    wrong_secret_signer = TsigKey(
        DNSLB_TSIG_KEY.name, DNSLB_TSIG_KEY.algorithm, b"another secret"
    ).signer
    wrong_name_signer = TsigKey("other-key", DNSLB_TSIG_KEY.algorithm, DNSLB_TSIG_KEY.secret).signer
    assert parse_response(raw_response, request)
    for wrong_request in (
        other_request,
        replace(request, signer=wrong_secret_signer),
        replace(request, signer=wrong_name_signer),
        replace(request, signer=None),
        replace(request, signed_wall=now + 400),
    ):
        with pytest.raises(BadMessage):
            parse_response(raw_response, wrong_request)
    with pytest.raises(NotSigned):
        parse_response(build_response(UNSIGNED_REQUEST, ADDRESS_RRSET), request)


def test_response_that_echoes_the_update_is_accepted() -> None:
    update = DynamicUpdate(ZONE)
    update.require(Prerequisite(WWW, "A"))
    update.replace(WWW, "A", 60, [b"\x01\x02\x03\x04"])
    request = DnsRequest(update.to_wire(7))
    reply = request.wire[:2] + b"\xa8\x05" + request.wire[4:]
    assert parse_response(reply, request) == DnsResponse(0xA805, dns.rcode.REFUSED)


def overwrite_at(offset: int, data: bytes) -> Callable[[bytes], bytes]:
    return lambda message: message[:offset] + data + message[offset + len(data) :]


QUESTION_END_OFFSET = 12 + len(encode_name(WWW)) + 4
FIRST_TYPE_OFFSET = QUESTION_END_OFFSET + 2
OVERLONG_NAME = b"".join(b"\x3f" + bytes([97 + i]) * 63 for i in range(4)) + b"\0"


@pytest.mark.parametrize(
    "corrupt",
    [
        lambda message: b"",
        lambda message: message[:11],
        lambda message: message[:-1],
        lambda message: message + b"\0",
        overwrite_at(0, b"\xff"),
        overwrite_at(2, b"\x04"),
        overwrite_at(2, b"\xac"),
        overwrite_at(4, b"\0\0"),
        overwrite_at(4, b"\0\2"),
        overwrite_at(6, b"\xff\xff"),
        overwrite_at(13, b"x"),
        overwrite_at(QUESTION_END_OFFSET - 3, b"\x1c"),
        overwrite_at(QUESTION_END_OFFSET - 1, b"\3"),
        overwrite_at(QUESTION_END_OFFSET, b"\xc0\xff"),
        overwrite_at(QUESTION_END_OFFSET, bytes([0xC0, QUESTION_END_OFFSET])),
        overwrite_at(QUESTION_END_OFFSET, b"\x7f"),
        lambda message: message[:QUESTION_END_OFFSET] + OVERLONG_NAME + message[FIRST_TYPE_OFFSET:],
        overwrite_at(FIRST_TYPE_OFFSET + 3, b"\3"),
        overwrite_at(FIRST_TYPE_OFFSET + 8, b"\0\3"),
        overwrite_at(FIRST_TYPE_OFFSET + 8, b"\xff\xff"),
    ],
    ids=[
        *("empty", "no header", "cut", "more behind it", "other id", "no response", "an update"),
        *("no question", "two questions", "more records", "other name", "other type"),
        *("other class", "forward pointer", "own pointer", "long label", "long name"),
        *("record of another class", "short address", "long record"),
    ],
)
def test_corrupt_or_mismatched_response_is_rejected(
    corrupt: Callable[[bytes], bytes],
) -> None:
    raw_response = build_response(UNSIGNED_REQUEST, ADDRESS_RRSET)
    assert parse_response(raw_response, UNSIGNED_REQUEST).answer
    with pytest.raises(BadMessage):
        parse_response(corrupt(raw_response), UNSIGNED_REQUEST)


def test_long_compression_pointer_chain_is_rejected() -> None:
    """Each name is a pointer to the one before it."""
    pointers = b"".join((0xC000 | offset).to_bytes(2, "big") for offset in range(20, 1020, 2))
    header = UNSIGNED_REQUEST.wire[:2] + b"\x84\0\0\0\0\2\0\0\0\0"
    text = b"\0" + b"\0\x10\0\1\0\0\0\0" + (len(pointers) + 1).to_bytes(2, "big")
    raw_message = header + text + bytes([255]) + pointers
    with pytest.raises(BadMessage):
        parse_response(
            raw_message + (0xC000 | len(raw_message) - 2).to_bytes(2, "big") + bytes(10),
            UNSIGNED_REQUEST,
        )


PARSED_RTYPES = {1, 2, 5, 6, 15, 16, 28, 33, 39}
"""Types whose data is looked at. dnspython also judges that of the others."""


@pytest.mark.slow
def test_fuzzed_response_is_rejected_or_parsed_the_same_as_with_dnspython() -> None:
    rng = random.Random(1)
    raw_response, match_count = (
        build_response(UNSIGNED_REQUEST, ADDRESS_RRSET, TEXT, CNAME_RRSET),
        0,
    )
    for _ in range(5_000):
        corrupt_wire = bytearray(raw_response)
        for _ in range(rng.choice([1, 1, 2, 5])):
            corrupt_wire[rng.randrange(len(raw_response))] = rng.choice(
                [0, 1, 4, 12, 0xC0, rng.getrandbits(8)]
            )
        try:
            parsed_response = parse_response(bytes(corrupt_wire), UNSIGNED_REQUEST)
        except BadMessage:
            continue
        if {
            rrset.rtype for rrset in parsed_response.answer + parsed_response.authority
        } <= PARSED_RTYPES:
            match_count += 1
            assert parsed_response == parse_with_dnspython(bytes(corrupt_wire), UNSIGNED_REQUEST)
    assert match_count > 250


@pytest.mark.slow
@given(st.lists(st.binary(min_size=1, max_size=20), max_size=5))
def test_every_name_is_written_as_dnspython_writes_it(labels: list[bytes]) -> None:
    name = dns.name.Name([*labels, b""])
    text = name.to_text(omit_final_dot=True)
    wire_name = name.to_wire()
    assert wire_name is not None
    assert (decode_name(wire_name), encode_name(text)) == (text, wire_name)


@pytest.mark.parametrize("rclass", [CLASS_IN, CLASS_CHAOS])
def test_a_question_is_written_as_dnspython_writes_it(rclass: int) -> None:
    for dnssec_ok in (False, True):
        message = dns.message.make_query(
            WWW, "AAAA", rclass, want_dnssec=dnssec_ok, payload=1232, flags=0, id=7
        )
        message.use_edns(0, dns.flags.DO if dnssec_ok else 0, payload=1232)
        assert (
            encode_query(WWW, "AAAA", 7, rclass, edns=True, dnssec_ok=dnssec_ok)
            == message.to_wire()
        )
