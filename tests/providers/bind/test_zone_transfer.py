"""Zone transfers (AXFR) agree with an independent implementation, and are never partial."""

import logging
import random
import time
from collections.abc import Collection, Iterable
from dataclasses import replace
from functools import partial
from typing import Any

import dns.message
import dns.name
import dns.rdatatype
import dns.rrset
import pytest
import trio

from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import RRsetKey
from dnslb.net.dns.wire import BadMessage, DnsRequest, encode_name, encode_query, sign_request
from dnslb.providers.bind import provider as rfc2136
from dnslb.providers.bind.connections import DnsServerClient
from dnslb.providers.bind.primary_server import PrimaryServer, TsigKey
from dnslb.providers.bind.provider import (
    TRANSFER_BYTES_PER_NAME,
    TRANSFER_NAMES_MIN,
    TRANSFER_RETRY_S,
)
from dnslb.providers.bind.reader import ObservedRecords, TransferReader, read_by_axfr
from tests.providers.bind.harness import WWW, ZONE, ShiftedClock, edit_zone, open_provider
from tests.providers.bind.scripted_server import ScriptedServer
from tests.system.servers.named import (
    ADMIN_KEY,
    DNSLB_TSIG_KEY,
    UPDATE_POLICY,
    Named,
    NamedZone,
    StartNamed,
    to_dnspython_key,
)

NAMES = tuple(f"n{i}.{ZONE}" for i in range(3000))
LARGE_ZONE = "".join(
    f"n{i} {60 + i % 3} A 192.0.2.{i % 250}\nn{i} {60 + i % 3} A 198.51.100.{i % 250}\n"
    f"n{i} AAAA 2001:db8::{i:x}\nn{i} TXT x{'x' * (i % 200)}\nc{i} CNAME n{i}.Elsewhere.TEST.\n"
    for i in range(3000)
)
# Of the first thousand names: some twenty messages once it is signed.
MEDIUM_ZONE = "".join(LARGE_ZONE.splitlines(keepends=True)[:5000])
SMALL_ZONE = "".join(LARGE_ZONE.splitlines(keepends=True)[:300])
EXTRA_RECORDS = (
    "WWW A 192.0.2.1\n* A 192.0.2.9\ncut NS ns1\na.cut A 192.0.2.4\n@ A 192.0.2.5\n@ MX 1 www\n"
)
NAMES_BY_WIRE = {encode_name(name): name for name in NAMES}
DENY_TRANSFER_OPTIONS = 'allow-transfer { key "admin-key."; };'


@pytest.mark.slow
async def test_a_large_zone_is_read_as_dnspython_reads_it(start_named: StartNamed) -> None:
    zone_options = UPDATE_POLICY + " dnssec-policy default;"
    server = start_named(NamedZone(ZONE, MEDIUM_ZONE + EXTRA_RECORDS, zone_options))
    alias_names = [f"c{i}.{ZONE}" for i in range(1000)]
    names = frozenset([*NAMES[:1000], *alias_names, ZONE, WWW, f"*.{ZONE}"])
    client = DnsServerClient(PrimaryServer(*server.address, DNSLB_TSIG_KEY))
    types_by_name = query_types_for([*names, f"a.cut.{ZONE}", f"no.{ZONE}"])
    observed_records = await read_by_axfr(client, ZONE, types_by_name)
    full_zone = await trio.to_thread.run_sync(server.transfer, ZONE)
    rrsets_by_key, target_by_cname = {}, {}
    for owner, rdataset in full_zone.iterate_rdatasets():
        name = owner.to_text(omit_final_dot=True).lower()
        if rdataset.rdtype == dns.rdatatype.CNAME and name in names:
            target_by_cname[name] = rdataset[0].to_text().removesuffix(".").lower()
        if rdataset.rdtype in (dns.rdatatype.A, dns.rdatatype.AAAA) and name in names:
            rdatas = {rdata.to_wire() for rdata in rdataset}
            rrsets_by_key[name, dns.rdatatype.to_text(rdataset.rdtype)] = (rdataset.ttl, rdatas)
    assert observed_records.found.keys() == {
        (name, rtype) for name in types_by_name for rtype in types_by_name[name]
    }
    records_by_key = {key: observed_records.records(*key) for key in observed_records.found}
    assert {
        key: (records.ttl, set(records.rdatas))
        for key, records in records_by_key.items()
        if records.rdatas
    } == rrsets_by_key
    target_by_alias = {
        name: alias_result.target
        for name in types_by_name
        if (alias_result := observed_records.alias_result(name))
    }
    assert target_by_alias == target_by_cname
    assert len(rrsets_by_key) == 2 * 1000 + 3
    assert len(target_by_cname) == 1000
    assert [name for name in types_by_name if observed_records.other_zone_message(name)] == [
        f"a.cut.{ZONE}"
    ]
    await client.aclose()


def query_types_for(names: Iterable[str]) -> dict[str, tuple[str, ...]]:
    return dict.fromkeys(names, ("A", "AAAA"))


# ------------------------------------------------------------------------- damaged transfers


class RecordedTransfer:
    """One transfer as it came: its request and its messages."""

    def __init__(self, request: DnsRequest, messages: list[bytes]) -> None:
        self.request, self.messages = request, messages

    def replay(self, messages: Iterable[bytes]) -> TransferReader:
        reader = TransferReader(ZONE, NAMES_BY_WIRE, self.request)
        for message in messages:
            for _ in reader.feed(message):
                pass
        return reader


async def record_transfer(server: Named, key: TsigKey | None = DNSLB_TSIG_KEY) -> RecordedTransfer:
    client = DnsServerClient(PrimaryServer(*server.address, key))
    request = client.sign(partial(encode_query, ZONE, "AXFR"))
    connection = await client.connect()
    await connection.send(request.wire, limit_s=5)
    reader = TransferReader(ZONE, NAMES_BY_WIRE, request)
    messages = []
    while not reader.is_done:
        messages.append(await connection.receive(5))
        list(reader.feed(messages[-1]))
    await connection.aclose()
    return RecordedTransfer(request, messages)


@pytest.mark.slow
async def test_partial_transfer_is_never_accepted_as_complete(start_named: StartNamed) -> None:
    transfer = await record_transfer(start_named(NamedZone(ZONE, MEDIUM_ZONE)))
    messages = transfer.messages
    assert len(messages) > 3
    assert transfer.replay(messages).is_done
    assert not transfer.replay(messages[:-1]).is_done
    gapped_transfers = [messages[:i] + messages[i + 1 :] for i in range(len(messages) - 1)]
    reordered_messages = [messages[0], messages[2], messages[1], *messages[3:]]
    duplicated_messages = [messages[0], *messages]
    for bad_messages in (
        *gapped_transfers,
        reordered_messages,
        duplicated_messages,
        [*messages, messages[-1]],
    ):
        with pytest.raises(BadMessage):
            transfer.replay(bad_messages)


@pytest.mark.slow
async def test_no_changed_byte_goes_unnoticed(start_named: StartNamed) -> None:
    transfer = await record_transfer(start_named(NamedZone(ZONE, SMALL_ZONE)))
    rng = random.Random(1)
    for _ in range(300):
        index = rng.randrange(len(transfer.messages))
        message = bytearray(transfer.messages[index])
        message[rng.randrange(len(message))] ^= 1 << rng.randrange(8)
        bad_messages = [*transfer.messages[:index], bytes(message), *transfer.messages[index + 1 :]]
        with pytest.raises(BadMessage):
            transfer.replay(bad_messages)


@pytest.mark.slow
async def test_unsigned_transfer_is_rejected_when_a_key_is_configured(
    start_named: StartNamed,
) -> None:
    server = start_named(NamedZone(ZONE, LARGE_ZONE), zone_defaults="allow-transfer { any; };")
    transfer = await record_transfer(server, key=None)
    assert transfer.replay(transfer.messages).is_done
    transfer.request = replace(transfer.request, signer=DNSLB_TSIG_KEY.signer)
    with pytest.raises(BadMessage, match="the response is not signed"):
        transfer.replay(transfer.messages)


@pytest.mark.slow
async def test_transfer_with_unsigned_last_message_is_rejected(start_named: StartNamed) -> None:
    transfer = await record_transfer(start_named(NamedZone(ZONE, MEDIUM_ZONE)))
    *earlier_messages, last_message = transfer.messages
    unsigned_message = (
        last_message[:10] + b"\0\0" + last_message[12 : last_message.rindex(b"\x09dnslb-key\0")]
    )
    with pytest.raises(BadMessage, match="last message of the response is not signed"):
        transfer.replay([*earlier_messages, unsigned_message])


def make_transfer_messages(
    *records_per_message: list[str],
    request: DnsRequest,
    signed_indexes: Collection[int] = frozenset(),
) -> list[bytes]:
    """Messages with these records. ``signed_indexes``: those with a signature, which is then
    also about the messages before it (RFC 8945 5.3.1)."""
    messages = []
    tsig_context: Any = None
    for index, lines in enumerate(records_per_message):
        message = dns.message.Message(id=request.id)
        message.flags = dns.flags.QR
        for line in lines:
            name, type_and_rdata = line.split(" ", 1)
            rtype, rdata = type_and_rdata.split(" ", 1)
            message.answer.append(dns.rrset.from_text(name, 60, "IN", rtype, rdata))
        if index in signed_indexes:
            message.use_tsig(to_dnspython_key(DNSLB_TSIG_KEY))
            message.request_mac = request.mac
        messages.append(message.to_wire(multi=True, tsig_ctx=tsig_context))
        if index in signed_indexes:
            tsig_context = message.tsig_ctx
        elif tsig_context is not None:
            tsig_context.update(messages[-1])
    return messages


SOA, NEWER_SOA = (f"{ZONE}. SOA ns1.{ZONE}. host.{ZONE}. {n} 1 1 1 1" for n in (1, 2))
HOST = f"n1.{ZONE}. A 192.0.2.1"


@pytest.mark.parametrize(
    ("sections", "reason"),
    [
        ([[HOST], [SOA]], "did not begin with the SOA"),
        ([[SOA, HOST, NEWER_SOA]], "changed during the transfer"),
        ([[SOA, HOST], [NEWER_SOA]], "changed during the transfer"),
        ([[SOA, HOST, SOA, HOST]], "data after the final SOA"),
        ([[SOA, HOST, SOA], [HOST]], "data after the final SOA"),
    ],
)
def test_transfer_of_invalid_structure_or_mixed_versions_is_rejected(
    sections: list[list[str]], reason: str
) -> None:
    request = DnsRequest(encode_query(ZONE, "AXFR", 7))
    with pytest.raises(BadMessage, match=reason):
        RecordedTransfer(request, []).replay(make_transfer_messages(*sections, request=request))


def test_a_whole_transfer_may_come_in_one_message_or_in_many() -> None:
    request = DnsRequest(encode_query(ZONE, "AXFR", 7))
    for records_per_message in ([[SOA, HOST, SOA]], [[SOA], [HOST], [SOA]]):
        reader = RecordedTransfer(request, []).replay(
            make_transfer_messages(*records_per_message, request=request)
        )
        assert reader.is_done
        assert reader.records.addresses == {(f"n1.{ZONE}", "A"): (60, [b"\xc0\0\2\1"])}


def test_not_each_message_has_to_be_signed() -> None:
    request = sign_request(encode_query(ZONE, "AXFR", 7), DNSLB_TSIG_KEY.signer, time.time())
    records_per_message = [[SOA], [HOST], [HOST], [HOST], [SOA]]
    for signed_indexes in ({0, 4}, {0, 2, 4}, {0, 1, 2, 3, 4}):
        messages = make_transfer_messages(
            *records_per_message, request=request, signed_indexes=signed_indexes
        )
        assert RecordedTransfer(request, []).replay(messages).is_done
        tampered_messages = [
            *messages[:1],
            messages[1].replace(b"\xc0\0\2\1", b"\xc0\0\2\2"),
            *messages[2:],
        ]
        for bad_messages in (tampered_messages, [messages[0], *messages[2:]]):
            with pytest.raises(BadMessage):
                RecordedTransfer(request, []).replay(bad_messages)
    for signed_indexes, reason in (
        ({1, 4}, "the response is not signed"),
        ({0, 3}, "last message of the response is not signed"),
    ):
        with pytest.raises(BadMessage, match=reason):
            RecordedTransfer(request, []).replay(
                make_transfer_messages(
                    *records_per_message, request=request, signed_indexes=signed_indexes
                )
            )


@pytest.mark.parametrize(
    "corrupt_message",
    [
        lambda message: message[:-1],
        lambda message: message[:14] + b"\xc0\xff" + message[16:],
        lambda message: message[:12] + b"\xc0\x0c" + message[14:],
        lambda message: message[:12] + b"\x7f" + message[13:],
        lambda message: message[:6] + b"\xff\xff" + message[8:],
        lambda message: b"",
    ],
    ids=["cut", "forward pointer", "own pointer", "long label", "more records", "empty"],
)
def test_a_malformed_message_is_dropped(corrupt_message: object) -> None:
    request = DnsRequest(encode_query(ZONE, "AXFR", 7))
    (message,) = make_transfer_messages([SOA, HOST, SOA], request=request)
    with pytest.raises(BadMessage):
        RecordedTransfer(request, []).replay([corrupt_message(message)])  # type: ignore[operator]


# ------------------------------------------------------------------------------- on the wire


async def test_truncated_transfer_reports_the_closed_connection(
    mock_time: None, nursery: trio.Nursery
) -> None:
    async def send_truncated_transfer(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, request_bytes: bytes
    ) -> None:
        (message,) = make_transfer_messages([SOA, HOST], request=DnsRequest(request_bytes))
        await stream.send_all(len(message).to_bytes(2, "big") + message)
        await stream.aclose()

    client = ScriptedServer(nursery, send_truncated_transfer).make_client()
    with pytest.raises(ProviderTemporary, match="failed: it closed the connection"):
        await read_by_axfr(client, ZONE, query_types_for([NAMES[1]]))


async def test_slow_transfer_times_out(mock_time: None, nursery: trio.Nursery) -> None:
    async def send_slow_transfer(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, request_bytes: bytes
    ) -> None:
        soa_message, host_message = make_transfer_messages(
            [SOA], [HOST], request=DnsRequest(request_bytes)
        )
        while True:
            await stream.send_all(len(soa_message).to_bytes(2, "big") + soa_message)
            soa_message = host_message
            await trio.sleep(3)

    client = ScriptedServer(nursery, send_slow_transfer).make_client()
    with pytest.raises(ProviderTemporary, match="it took more than 20 s"):
        await read_by_axfr(client, ZONE, query_types_for([NAMES[1]]))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("key", "zone", "message"),
    [
        (DNSLB_TSIG_KEY, ZONE, """add 'allow-transfer { key "dnslb-key."; };'"""),
        (None, ZONE, "add 'allow-transfer { ADDRESS; };'"),
        (ADMIN_KEY, "example.net", "is not authoritative for example.net"),
        (TsigKey("nobody", "hmac-sha256", b"x"), ZONE, "rejected the TSIG key 'nobody'"),
    ],
)
async def test_refused_transfer_reports_what_is_missing(
    start_named: StartNamed, key: TsigKey | None, zone: str, message: str
) -> None:
    server = start_named(NamedZone(ZONE), zone_defaults=DENY_TRANSFER_OPTIONS)
    with pytest.raises(ProviderRefusal) as exc_info:
        await read_by_axfr(
            DnsServerClient(PrimaryServer(*server.address, key)), zone, query_types_for([WWW])
        )
    assert message in str(exc_info.value)


# ---------------------------------------------------------------------------------- scanning


def transfer_count(server: Named) -> int:
    """Return the number of transfer requests in the server's log."""
    log = server.log
    return log.count("AXFR started") + log.count("AXFR/IN' denied")


@pytest.mark.slow
@pytest.mark.parametrize("should_scan", [False, True])
async def test_reading_many_names_uses_one_transfer(
    start_named: StartNamed, should_scan: bool
) -> None:
    server = start_named(NamedZone(ZONE, LARGE_ZONE))
    async with open_provider(server) as provider:
        names = NAMES[:500]
        full_reading = await provider.read(ZONE, frozenset(names), scan=should_scan)
        assert transfer_count(server) == 1
        partial_readings = [
            await provider.read(ZONE, frozenset(names[i : i + 10])) for i in range(0, 500, 10)
        ]
        assert transfer_count(server) == 1
    assert full_reading.rrsets == {
        key: rrset for reading in partial_readings for key, rrset in reading.rrsets.items()
    }


@pytest.mark.slow
async def test_stale_transfer_is_corrected(
    start_named: StartNamed, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This can happen with an inline-signed zone, or a secondary that forwards updates."""
    server = start_named(NamedZone(ZONE, SMALL_ZONE))
    names = frozenset(NAMES[:50])
    async with open_provider(server) as provider:
        stale_records = await read_by_axfr(provider._client, ZONE, query_types_for(sorted(names)))
        await edit_zone(
            server, lambda update: update.replace(NAMES[3] + ".", 60, "A", "192.0.2.77")
        )
        await edit_zone(server, lambda update: update.delete(NAMES[4] + ".", "AAAA"))

        async def stale_transfer(*_: object) -> ObservedRecords:
            return stale_records

        monkeypatch.setattr(rfc2136, "read_by_axfr", stale_transfer)
        reading = await provider.read(ZONE, names, scan=True)
    assert reading.rrsets[RRsetKey(NAMES[3], "A")].values == ("192.0.2.77",)
    assert RRsetKey(NAMES[4], "AAAA") not in reading.rrsets
    assert len(reading.rrsets) == 2 * 50 - 1


@pytest.mark.slow
async def test_refused_transfer_is_logged_once_and_falls_back_to_queries(
    start_named: StartNamed, caplog: pytest.LogCaptureFixture
) -> None:
    server = start_named(NamedZone(ZONE, LARGE_ZONE), zone_defaults=DENY_TRANSFER_OPTIONS)
    clock = ShiftedClock()
    names = frozenset(NAMES[:50])
    async with open_provider(server, clock=clock) as provider:
        expected_reading = await provider.read(ZONE, names)
        with caplog.at_level(logging.INFO):
            for _ in range(3):
                assert await provider.read(ZONE, names, scan=True) == expected_reading
            assert transfer_count(server) == 1
            clock.mono += TRANSFER_RETRY_S + 1
            assert await provider.read(ZONE, names, scan=True) == expected_reading
            assert transfer_count(server) == 2
    (log_message,) = caplog.messages
    assert "allow-transfer" in log_message
    assert "queries the zone's names individually" in log_message


@pytest.mark.slow
async def test_few_names_in_a_large_zone_are_queried_instead_of_transferred(
    start_named: StartNamed,
) -> None:
    names = frozenset(NAMES[:TRANSFER_NAMES_MIN])
    server = start_named(NamedZone(ZONE, LARGE_ZONE))
    transfer_bytes = sum(map(len, (await record_transfer(server)).messages))
    assert transfer_bytes > len(names) * TRANSFER_BYTES_PER_NAME
    count_before = transfer_count(server)
    async with open_provider(server) as provider:
        for _ in range(2):
            reading = await provider.read(ZONE, names, scan=True)
            assert len(reading.rrsets) == 2 * len(names)
    assert transfer_count(server) == count_before + 1


@pytest.mark.slow
async def test_scan_returns_current_records(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, SMALL_ZONE))
    async with open_provider(server) as provider:
        names = frozenset(NAMES[:50])
        await provider.read(ZONE, names, scan=True)
        await edit_zone(
            server, lambda update: update.replace(NAMES[3] + ".", 60, "A", "192.0.2.77")
        )
        reading = await provider.read(ZONE, names, scan=True)
        assert reading.rrsets[RRsetKey(NAMES[3], "A")].values == ("192.0.2.77",)
