"""Our update messages, as parsed by an independent implementation (dnspython)."""

import time
from functools import partial

import dns.message
import dns.opcode
import dns.rdataclass
import dns.rdatatype
import dns.update
import pytest
from hypothesis import given, strategies as st

from dnslb.net.dns.wire import encode_query, sign_request
from dnslb.providers.bind.primary_server import TSIG_ALGORITHMS, TsigKey
from dnslb.providers.bind.update_messages import (
    DynamicUpdate,
    MessageTooLarge,
    Prerequisite,
    address_rdata,
    txt_rdata,
)
from tests.system.servers.named import to_dnspython_key

ZONE = "example.org"
LABEL_STRATEGY = st.from_regex(r"[a-z0-9_]([a-z0-9_-]{0,20}[a-z0-9])?", fullmatch=True)
NAME_STRATEGY = st.lists(LABEL_STRATEGY, max_size=3).map(lambda labels: ".".join([*labels, ZONE]))
IPV4_STRATEGY = st.ip_addresses(v=4).map(str)
IPV6_STRATEGY = st.ip_addresses(v=6).map(str)
ADDRESS_SET_STRATEGY = st.lists(
    st.one_of(IPV4_STRATEGY, IPV6_STRATEGY), min_size=1, max_size=4, unique=True
)


def rtype_of(address: str) -> str:
    return "AAAA" if ":" in address else "A"


def parse_update(update_bytes: bytes) -> dns.update.UpdateMessage:
    message = dns.message.from_wire(update_bytes)
    assert isinstance(message, dns.update.UpdateMessage)
    return message


def test_query_does_not_request_recursion() -> None:
    message = dns.message.from_wire(encode_query("www.example.org", "AAAA", 4711))
    assert (message.id, message.flags, message.opcode()) == (4711, 0, dns.opcode.QUERY)
    assert str(message.question[0]) == "www.example.org. IN AAAA"


@pytest.mark.slow
@given(
    st.lists(
        st.tuples(NAME_STRATEGY, ADDRESS_SET_STRATEGY, ADDRESS_SET_STRATEGY), min_size=1, max_size=4
    )
)
def test_update_is_equivalent_to_the_one_dnspython_builds(
    changes: list[tuple[str, list[str], list[str]]],
) -> None:
    update, reference_update = DynamicUpdate(ZONE), dns.update.UpdateMessage(ZONE, id=1)
    for name, old_addresses, new_addresses in changes:
        old_values = [a for a in old_addresses if rtype_of(a) == rtype_of(old_addresses[0])]
        new_values = [a for a in new_addresses if rtype_of(a) == rtype_of(new_addresses[0])]
        update.require(
            Prerequisite(name, rtype_of(old_values[0]), tuple(map(address_rdata, old_values)))
        )
        update.require(Prerequisite(name, "CNAME"))
        update.replace(name, rtype_of(new_values[0]), 60, map(address_rdata, new_values))
        reference_update.present(f"{name}.", rtype_of(old_values[0]), *old_values)
        reference_update.absent(f"{name}.", "CNAME")
        reference_update.replace(f"{name}.", 60, rtype_of(new_values[0]), *new_values)
    actual_message = parse_update(update.to_wire(1))
    expected_message = parse_update(reference_update.to_wire(max_size=65_535))
    for section_index in range(3):
        assert section_lines(actual_message, section_index) == section_lines(
            expected_message, section_index
        )
    dry_run_message = parse_update(update.to_dry_run_wire(1))
    assert section_lines(dry_run_message, 1) == section_lines(actual_message, 1)
    assert dry_run_message.update == []


def section_lines(message: dns.update.UpdateMessage, section_index: int) -> list[str]:
    return [
        f"{rrset.name} {rrset.ttl} {rrset.rdclass} {rrset.deleting} {rrset.rdtype} {rdata}"
        for rrset in message.sections[section_index]
        for rdata in (list(rrset) or [None])
    ]


def test_rrset_deletion_and_txt_record_are_encoded_correctly() -> None:
    update = DynamicUpdate(ZONE)
    update.delete_rrset("www.example.org", "A")
    update.replace("_dnslb.example.org", "TXT", 60, [txt_rdata("a b;c")])
    message = parse_update(update.to_wire(7))
    update_lines = [str(rrset) for rrset in message.update]
    assert update_lines[0].endswith("ANY A")
    assert update_lines[-1] == '_dnslb.example.org. 60 IN TXT "a b;c"'


@pytest.mark.parametrize("algorithm", TSIG_ALGORITHMS)
def test_tsig_signature_is_verified_by_dnspython(algorithm: str) -> None:
    key = TsigKey("dnslb-key", algorithm, b"a secret of thirty-two characters")
    request = sign_request(encode_query("www.example.org", "A", 99), key.signer, time.time())
    dnspython_key = to_dnspython_key(key)
    message = dns.message.from_wire(request.wire, keyring={dnspython_key.name: dnspython_key})
    assert message.had_tsig
    assert message.mac == request.mac
    assert request.id == message.id == 99


def test_without_a_key_nothing_is_signed() -> None:
    query_bytes = encode_query("www.example.org", "A", 99)
    assert sign_request(query_bytes, None, 0.0).wire == query_bytes


@pytest.mark.slow
def test_names_beyond_compression_pointer_range_are_encoded_correctly() -> None:
    update = DynamicUpdate(ZONE)
    names = [f"{'n' * 50}{i}.{'m' * 60}.{ZONE}" for i in range(250)]
    for name in names:
        update.replace(name, "A", 60, [address_rdata("192.0.2.1")])
    message = parse_update(update.to_wire(1))
    owners = {rrset.name.to_text(omit_final_dot=True) for rrset in message.update}
    assert owners == set(names)


def test_oversized_update_raises_message_too_large() -> None:
    update = DynamicUpdate(ZONE)
    replace_aaaa = partial(update.replace, "www.example.org", "AAAA", 60)
    replace_aaaa(address_rdata(f"2001:db8::{i:x}") for i in range(2500))
    with pytest.raises(MessageTooLarge):
        update.to_wire(1)
    assert update.to_dry_run_wire(1)
