"""One DNS query over real sockets, with valid, invalid and missing responses."""

import errno
from collections.abc import Callable
from functools import partial

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest
import trio

from dnslb.providers.bind.primary_server import TsigKey
from dnslb.verify import dns_query
from dnslb.verify.dns_query import (
    SOCKETS_PER_SERVER_MAX,
    Answer,
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    Records,
)
from tests.system.ports import free_port
from tests.system.servers.named import to_dnspython_key
from tests.verify.scripted_server import ScriptedServer, valid_reply

EXPECTED_ANSWER = Records(("192.0.2.1",), 60)


async def query_www(server: NameServer, limit_s: float = 5.0) -> Answer:
    return await DnsQueryClient().query(server, Question("www.example.org", "A"), limit_s)


def wrong_question_reply(query_bytes: bytes) -> bytes:
    query = dns.message.make_query(
        "mail.example.org", "A", id=int.from_bytes(query_bytes[:2], "big")
    )
    return valid_reply(query.to_wire(), record="60 IN A 192.0.2.66")


def wrong_id_reply(query_bytes: bytes) -> bytes:
    reply = valid_reply(query_bytes, record="60 IN A 192.0.2.66")
    return bytes([reply[0] ^ 1]) + reply[1:]


def reply_without_qr_flag(query_bytes: bytes) -> bytes:
    return valid_reply(query_bytes, flags="AA", record="60 IN A 192.0.2.66")


async def test_query_returns_records(nursery: trio.Nursery) -> None:
    server = await ScriptedServer(lambda query_bytes: [valid_reply(query_bytes)]).start(nursery)
    assert await query_www(server) == EXPECTED_ANSWER


async def test_responses_that_do_not_match_query_are_ignored(nursery: trio.Nursery) -> None:
    """A blind attacker could send these before the server responds."""
    forgeries = (
        wrong_question_reply,
        wrong_id_reply,
        reply_without_qr_flag,
        lambda _: b"",
        lambda query_bytes: query_bytes[:7],
    )
    server = await ScriptedServer(
        lambda query_bytes: [*(f(query_bytes) for f in forgeries), valid_reply(query_bytes)]
    ).start(nursery)
    assert await query_www(server) == EXPECTED_ANSWER


TSIG_KEY = TsigKey("a-key", "hmac-sha256", b"a secret")
WRONG_TSIG_KEY = TsigKey("a-key", "hmac-sha256", b"another secret")


def signed_reply(query_bytes: bytes, key: TsigKey = TSIG_KEY, rcode: int = 0) -> bytes:
    """Build a response that is signed with ``key``, and has additional records."""
    query = dns.message.from_wire(query_bytes, keyring=to_dnspython_key(TSIG_KEY))
    message = dns.message.make_response(query, our_payload=1232)
    message.flags |= dns.flags.AA
    message.set_rcode(dns.rcode.Rcode(rcode))
    message.answer = [dns.rrset.from_text(query.question[0].name, 60, "IN", "A", "192.0.2.1")]
    message.authority = [dns.rrset.from_text("example.org.", 60, "IN", "NS", "ns.example.org.")]
    message.additional = [dns.rrset.from_text("ns.example.org.", 60, "IN", "A", "192.0.2.2")]
    message.use_tsig(to_dnspython_key(key))
    reply = message.to_wire()
    assert reply is not None
    return reply


async def test_signed_response_is_accepted_only_with_valid_signature(nursery: trio.Nursery) -> None:
    def tampered_reply(query_bytes: bytes) -> bytes:
        return signed_reply(query_bytes).replace(b"\xc0\x00\x02\x01", b"\xc0\x00\x02\x42")

    async def query_with(make_reply: Callable[[bytes], bytes]) -> Answer:
        server = await ScriptedServer(lambda query_bytes: [make_reply(query_bytes)]).start(nursery)
        server = server._replace(owns_key=True)
        return await DnsQueryClient(lambda: TSIG_KEY.signer).query(
            server, Question("www.example.org", "A"), 0.5
        )

    assert await query_with(signed_reply) == EXPECTED_ANSWER
    # The upper bits of this one stand behind the answer section.
    assert await query_with(partial(signed_reply, rcode=dns.rcode.BADVERS)) == QueryFailure(
        "returns BADVERS"
    )
    for forgery in (tampered_reply, partial(signed_reply, key=WRONG_TSIG_KEY)):
        assert isinstance(await query_with(forgery), QueryFailure)


async def test_each_query_uses_random_source_port_and_id(nursery: trio.Nursery) -> None:
    fake_server = ScriptedServer(lambda query_bytes: [valid_reply(query_bytes)])
    server = await fake_server.start(nursery)
    for _ in range(12):
        await query_www(server)
    assert len(set(fake_server.source_ports)) > 8
    assert len(set(fake_server.query_ids)) > 8


async def test_truncated_response_is_retried_over_tcp(nursery: trio.Nursery) -> None:
    fake_server = ScriptedServer(
        lambda query_bytes: [valid_reply(query_bytes, "QR AA TC", "")],
        lambda query_bytes: [valid_reply(query_bytes)],
    )
    assert await query_www(await fake_server.start(nursery)) == EXPECTED_ANSWER


async def test_mismatched_tcp_response_is_rejected(nursery: trio.Nursery) -> None:
    fake_server = ScriptedServer(
        lambda query_bytes: [valid_reply(query_bytes, "QR AA TC", "")],
        lambda query_bytes: [wrong_id_reply(query_bytes)],
    )
    assert await query_www(await fake_server.start(nursery)) == QueryFailure(
        "returns an invalid response over TCP"
    )


NO_TCP_ERROR = "sends a truncated UDP response and does not respond over TCP"


async def test_closed_tcp_connection_is_a_query_failure(nursery: trio.Nursery) -> None:
    fake_server = ScriptedServer(
        lambda query_bytes: [valid_reply(query_bytes, "QR AA TC", "")], lambda _: []
    )
    assert await query_www(await fake_server.start(nursery)) == QueryFailure(
        f"{NO_TCP_ERROR} (closes the connection)"
    )


@pytest.mark.parametrize("uses_tcp", [False, True])
async def test_query_without_response_times_out(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, uses_tcp: bool
) -> None:
    responder = (
        (lambda query_bytes: [valid_reply(query_bytes, "QR AA TC", "")])
        if uses_tcp
        else (lambda _: [])
    )
    server = await ScriptedServer(responder, hangs_on_tcp=True).start(nursery)
    message = NO_TCP_ERROR if uses_tcp else "does not respond within 0.05 s"
    assert await query_www(server, 1.0 if uses_tcp else 0.05) == QueryFailure(message)


async def test_a_closed_port_is_noticed_at_once(nursery: trio.Nursery) -> None:
    assert await query_www(NameServer("127.0.0.1", free_port())) == QueryFailure(
        "does not respond (connection refused)"
    )


async def test_unreachable_network_is_not_blamed_on_server(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def raise_no_route(*_: object) -> None:
        raise OSError(errno.ENETUNREACH, "Network is unreachable")

    monkeypatch.setattr(dns_query, "_exchange", raise_no_route)
    result = await query_www(NameServer("2001:db8::53"))
    assert result == QueryFailure("cannot be reached from here (network is unreachable)", True)


@pytest.mark.parametrize("is_required", [False, True])
async def test_lost_route_to_a_responding_or_required_address_counts_as_no_response(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch, is_required: bool
) -> None:
    async def raise_no_route(*_: object) -> None:
        raise OSError(errno.ENETUNREACH, "Network is unreachable")

    server = await ScriptedServer(lambda query: [valid_reply(query)]).start(nursery)
    question = Question("www.example.org", "A")
    client = DnsQueryClient(required_addresses=[(server.address, server.port)] * is_required)
    if not is_required:
        assert await client.query(server, question, 60) == EXPECTED_ANSWER
    monkeypatch.setattr(dns_query, "_exchange", raise_no_route)
    reason = "cannot be reached from here (network is unreachable)"
    assert await client.query(server, question, 60) == QueryFailure(reason, is_unreachable=False)
    ipv6_address = server._replace(address="2001:db8::53")
    assert await client.query(ipv6_address, question, 60) == QueryFailure(
        reason, is_unreachable=True
    )


async def test_concurrent_queries_per_server_are_limited(nursery: trio.Nursery) -> None:
    open_count, peak_count = 0, 0
    release_event = trio.Event()

    async def slow_exchange(*_: object) -> QueryFailure:
        nonlocal open_count, peak_count
        open_count += 1
        peak_count = max(peak_count, open_count)
        await release_event.wait()
        open_count -= 1
        return QueryFailure("done")

    client = DnsQueryClient()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(dns_query, "_exchange", slow_exchange)
        async with trio.open_nursery() as query_nursery:
            for port in (53, 54):
                for _ in range(2 * SOCKETS_PER_SERVER_MAX):
                    question = Question("www.example.org", "A")
                    query_nursery.start_soon(
                        client.query, NameServer("192.0.2.1", port), question, 60.0
                    )
            await trio.testing.wait_all_tasks_blocked()
            release_event.set()
    assert peak_count == 2 * SOCKETS_PER_SERVER_MAX


def test_server_is_formatted_with_name_address_and_non_default_port() -> None:
    assert str(NameServer("192.0.2.53", 53, "ns1.example.org")) == "ns1.example.org (192.0.2.53)"
    assert str(NameServer("192.0.2.53", 5353)) == "192.0.2.53:5353"
    assert str(NameServer("2001:db8::53", 5353, "ns1")) == "ns1 ([2001:db8::53]:5353)"
    assert str(NameServer("2001:db8::53")) == "2001:db8::53"
