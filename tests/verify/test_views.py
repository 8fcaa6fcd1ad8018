"""Servers with views that are selected by TSIG key or source address.

Real servers are used, and a scripted one for invalid responses to signed queries.
"""

import dns.message
import dns.tsig
import pytest
import trio

from dnslb.decide.status.explanations import describe_lag, lag_next_step
from dnslb.model.dns.records import ServerLag
from dnslb.providers.bind.primary_server import TsigKey
from dnslb.verify import propagation
from dnslb.verify.dns_query import (
    Answer,
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    Records,
)
from dnslb.verify.servers import ServerFinder
from tests.system.servers.named import ADMIN_KEY, DNSLB_TSIG_KEY, ZONE_HEADER, Named, StartNamed
from tests.verify.live_verifier import LiveVerifier
from tests.verify.scripted_server import ScriptedServer, valid_reply

ZONE, WWW = "example.org", "www.example.org"
OUTER_IP, INNER_IP, STATIC_IP = "192.0.2.1", "192.0.2.200", "192.0.2.9"
MATCH_CLIENTS_BY_KEY = 'match-clients { key "dnslb-key."; };'
MATCH_ANY_CLIENT = "match-clients { any; };"
UNKNOWN_KEY = TsigKey("others-key", "hmac-sha256", b"a secret that this server has not")


def serve_views(server: Named, **views_by_name: tuple[str, str | None]) -> NameServer:
    """Configure these views: each one's clients, and its address of www, or None without
    the zone.
    """
    text = ""
    for view, (match_clause, address) in views_by_name.items():
        zone = ""
        if address is not None:
            zone_file = server.directory / f"{view}.db"
            zone_file.write_text(f"{ZONE_HEADER}www A {address}\n")
            zone = f'zone "{ZONE}" {{ type primary; file "{zone_file}"; }};'
        text += f'view "{view}" {{ {match_clause} {zone} }};\n'
    conf_path = server.directory / "named.conf"
    conf_path.write_text(f"{conf_path.read_text()}{text}")
    server.rndc("reconfig")
    return NameServer(*server.address)


def tsig_client(key: TsigKey = DNSLB_TSIG_KEY) -> DnsQueryClient:
    return DnsQueryClient(lambda: key.signer)


async def query_www(client: DnsQueryClient, server: NameServer) -> Answer:
    return await client.query(server, Question(WWW, "A"), 5.0)


@pytest.mark.slow
async def test_tsig_key_selects_the_view(start_named: StartNamed) -> None:
    server = serve_views(
        start_named(), outer=(MATCH_CLIENTS_BY_KEY, OUTER_IP), inner=(MATCH_ANY_CLIENT, INNER_IP)
    )
    keyed_server = server._replace(owns_key=True)
    assert await query_www(tsig_client(), keyed_server) == Records((OUTER_IP,), 60)
    assert await query_www(tsig_client(), server) == Records((OUTER_IP,), 60), (
        "others may have them, too"
    )
    assert await query_www(DnsQueryClient(), keyed_server) == Records((INNER_IP,), 60)


@pytest.mark.slow
async def test_zone_missing_from_key_view_is_not_queried_in_another_view(
    start_named: StartNamed,
) -> None:
    server = serve_views(
        start_named(), outer=(MATCH_CLIENTS_BY_KEY, None), inner=(MATCH_ANY_CLIENT, INNER_IP)
    )
    client = tsig_client()
    assert await query_www(client, server._replace(owns_key=True)) == QueryFailure(
        "returns REFUSED"
    )
    # A secondary may use the key for transfers alone.
    assert await query_www(client, server) == Records((INNER_IP,), 60)


@pytest.mark.slow
async def test_server_that_rejects_key_is_queried_unsigned(start_named: StartNamed) -> None:
    server = serve_views(start_named(), only=(MATCH_ANY_CLIENT, STATIC_IP))
    client = tsig_client(UNKNOWN_KEY)
    assert await query_www(client, server) == Records((STATIC_IP,), 60)
    keyed_server = server._replace(owns_key=True)
    assert await query_www(client, keyed_server) == QueryFailure("rejects the TSIG key (BADKEY)")
    bad_key_client = tsig_client(
        TsigKey(DNSLB_TSIG_KEY.name, DNSLB_TSIG_KEY.algorithm, b"some other secret")
    )
    assert await query_www(bad_key_client, server) == Records((STATIC_IP,), 60)
    refusal = await query_www(bad_key_client, keyed_server)
    assert refusal == QueryFailure("rejects the TSIG key (BADSIG)")
    assert isinstance(refusal, QueryFailure)
    lag = ServerLag("ns1", True, str(refusal), (WWW,), 1, 0.0, True, rcode=refusal.rcode)
    assert "cannot be verified there" in describe_lag("example.org", lag)
    assert "has the TSIG key" in lag_next_step(lag, "bind")


@pytest.mark.slow
async def test_rotated_key_is_used_for_next_query(start_named: StartNamed) -> None:
    server = serve_views(
        start_named(), outer=(MATCH_CLIENTS_BY_KEY, OUTER_IP), inner=(MATCH_ANY_CLIENT, INNER_IP)
    )
    signers = [UNKNOWN_KEY.signer]
    client = DnsQueryClient(lambda: signers[0])
    assert await query_www(client, server) == Records((INNER_IP,), 60)
    signers[0] = DNSLB_TSIG_KEY.signer
    assert await query_www(client, server) == Records((OUTER_IP,), 60)


def is_signed(query_bytes: bytes) -> bool:
    return dns.message.from_wire(query_bytes, keyring=False).had_tsig


def unsigned_reply(query_bytes: bytes) -> bytes:
    """Build a valid response from a server that does not support TSIG."""
    query = dns.message.from_wire(query_bytes, keyring=False)
    query.tsig = None
    return valid_reply(query.to_wire())


async def test_unsigned_response_is_accepted_except_from_primary(
    nursery: trio.Nursery,
) -> None:
    server = await ScriptedServer(lambda query_bytes: [unsigned_reply(query_bytes)]).start(nursery)
    client = tsig_client()
    assert await query_www(client, server) == Records((OUTER_IP,), 60)
    answer = await query_www(client, server._replace(owns_key=True))
    assert answer == QueryFailure("returns a response that is not signed with the TSIG key")


async def test_server_that_refuses_the_key_is_not_queried_twice_each_time(
    nursery: trio.Nursery,
) -> None:
    fake_server = ScriptedServer(lambda query_bytes: [unsigned_reply(query_bytes)])
    server, client = await fake_server.start(nursery), tsig_client()
    for _ in range(5):
        await query_www(client, server)
    assert len(fake_server.query_ids) == 6


async def test_server_that_drops_signed_queries_is_queried_unsigned(
    nursery: trio.Nursery,
) -> None:
    server = await ScriptedServer(
        lambda query_bytes: [] if is_signed(query_bytes) else [unsigned_reply(query_bytes)]
    ).start(nursery)
    client = tsig_client()
    first_answer = await client.query(server, Question(WWW, "A"), 0.05)
    assert first_answer == QueryFailure("does not respond within 0.05 s")
    assert await query_www(client, server) == Records((OUTER_IP,), 60)


@pytest.mark.slow
async def test_a_lost_packet_does_not_lead_to_another_view(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    server = serve_views(
        start_named(), outer=(MATCH_CLIENTS_BY_KEY, OUTER_IP), inner=(MATCH_ANY_CLIENT, INNER_IP)
    )
    client = tsig_client()
    assert await query_www(client, server) == Records((OUTER_IP,), 60)
    await client.query(server, Question(WWW, "A"), 0.0)
    assert await query_www(client, server) == Records((OUTER_IP,), 60)


async def test_response_with_forged_signature_is_ignored(nursery: trio.Nursery) -> None:
    def forge_reply(query_bytes: bytes) -> list[bytes]:
        reply = dns.message.from_wire(unsigned_reply(query_bytes))
        reply.use_tsig(dns.tsig.Key(DNSLB_TSIG_KEY.name, b"guessed", DNSLB_TSIG_KEY.algorithm))
        return [reply.to_wire()]

    server = await ScriptedServer(forge_reply).start(nursery)
    answer = await tsig_client().query(server._replace(owns_key=True), Question(WWW, "A"), 0.1)
    assert answer == QueryFailure("does not respond within 0.1 s")


# -------------------------------------------------------------------- what the verifier reports


@pytest.mark.slow
@pytest.mark.parametrize(("secondary_ip", "is_other_view"), [(INNER_IP, True), (STATIC_IP, False)])
async def test_different_view_is_distinguished_from_lagging_server(
    nursery: trio.Nursery,
    start_named: StartNamed,
    monkeypatch: pytest.MonkeyPatch,
    secondary_ip: str,
    is_other_view: bool,
) -> None:
    monkeypatch.setattr(propagation, "REPORT_AFTER_S", 0.0)
    primary, secondary = start_named(), start_named(keys=(ADMIN_KEY,))
    serve_views(primary, outer=(MATCH_CLIENTS_BY_KEY, OUTER_IP), inner=(MATCH_ANY_CLIENT, INNER_IP))
    serve_views(secondary, only=(MATCH_ANY_CLIENT, secondary_ip))
    client = tsig_client()
    finder = ServerFinder(
        client, configured_servers=(secondary.address,), get_primary=lambda: primary.address
    )
    verifier = LiveVerifier(nursery, finder, client, timeout_s=0.1)
    verifier.expect(OUTER_IP)
    await verifier.wait_until(
        lambda: any(lag.overdue for report in verifier.reports[-1:] for lag in report.lagging)
    )
    (lag,) = verifier.reports[-1].lagging
    assert (lag.sentence, lag.other_view) == (
        f"returns {secondary_ip} (TTL 60) for {WWW} A",
        is_other_view,
    )
