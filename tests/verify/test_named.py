"""The verifier against real servers: a primary, a secondary without NOTIFY, one that is down, one
that refuses queries, and lame delegations.
"""

import dns.update
import pytest
import trio

from dnslb.model.dns.records import RRsetKey, VerificationReport
from dnslb.verify import propagation
from dnslb.verify.dns_query import DnsQueryClient
from dnslb.verify.servers import ServerFinder
from tests.system.servers.named import Named, NamedZone, StartNamed
from tests.verify.live_verifier import WWW, ZONE, LiveVerifier

WWW_KEY = RRsetKey(WWW, "A")
ALLOW_TRANSFER = "allow-transfer { any; };"


@pytest.fixture(autouse=True)
def no_grace_period(monkeypatch: pytest.MonkeyPatch) -> None:
    """Report lagging servers at once, so that no test waits for real seconds."""
    monkeypatch.setattr(propagation, "REPORT_AFTER_S", 0.0)


async def resolve_no_addresses(host: str) -> tuple[str, ...]:
    """The system's resolver has never heard of the host."""
    await trio.lowlevel.checkpoint()
    return ()


def make_server_finder(*servers: Named) -> ServerFinder:
    return ServerFinder(
        DnsQueryClient(), configured_servers=tuple(server.address for server in servers)
    )


def server_label(server: Named) -> str:
    return f"127.0.0.1:{server.port}"


def publish_addresses(server: Named, *addresses: str, name: str = WWW) -> None:
    """Publish these addresses at the server externally."""

    def replace_addresses(update: dns.update.UpdateMessage) -> None:
        update.delete(f"{name}.", "A")
        for value in addresses:
            update.add(f"{name}.", 60, "A", value)

    server.change(ZONE, replace_addresses)


def start_secondary(start_named: StartNamed, primary: Named) -> Named:
    options = f"primaries port {primary.port} {{ 127.0.0.1; }}; masterfile-format text;"
    server = start_named(NamedZone(ZONE, "", options, "secondary"))
    server.rndc("retransfer", ZONE)
    return server


@pytest.mark.slow
async def test_a_secondary_lags_until_it_transfers(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    primary = start_named(NamedZone(ZONE, "www A 192.0.2.1\n"), zone_defaults=ALLOW_TRANSFER)
    replica = start_secondary(start_named, primary)
    verifier = LiveVerifier(nursery, make_server_finder(primary, replica))
    verifier.expect("192.0.2.1")
    await verifier.wait_until(lambda: verifier.verified_keys == [WWW_KEY])
    publish_addresses(primary, "192.0.2.2")
    verifier.expect("192.0.2.2")
    await verifier.wait_until(lambda: server_label(replica) in verifier.lag_message_by_server)
    assert verifier.lag_message_by_server == {
        server_label(replica): "returns 192.0.2.1 (TTL 60) for www.example.org A"
    }
    assert verifier.verified_keys == [WWW_KEY]
    replica.rndc("retransfer", ZONE)
    await verifier.wait_until(lambda: verifier.verified_keys == [WWW_KEY, WWW_KEY])
    assert verifier.lag_message_by_server == {}


@pytest.mark.slow
async def test_server_that_is_down_or_refuses_yields_no_records(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    primary = start_named(NamedZone(ZONE, "www A 192.0.2.1\n"), zone_defaults=ALLOW_TRANSFER)
    down_server = start_secondary(start_named, primary)
    down_server.stop()
    other_server = start_named(NamedZone("example.net"))
    verifier = LiveVerifier(nursery, make_server_finder(primary, down_server, other_server))
    verifier.expect("192.0.2.1")
    await verifier.wait_until(lambda: len(verifier.lag_message_by_server) == 2)
    assert verifier.lag_message_by_server == {
        server_label(down_server): "does not respond (connection refused)",
        server_label(other_server): "returns REFUSED",
    }
    assert all(lag.silent for lag in verifier.reports[-1].lagging)
    down_server.start()
    # It may have been killed before the first transfer was on its disk.
    down_server.rndc("retransfer", ZONE)
    await verifier.wait_until(
        lambda: list(verifier.lag_message_by_server) == [server_label(other_server)]
    )
    assert verifier.verified_keys == []


@pytest.mark.slow
async def test_name_servers_and_addresses_are_discovered_from_primary(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    """``ns9`` is in the delegation but has no address, so it is skipped and reported."""
    records = "www A 192.0.2.1\n@ NS ns9.example.net.\n"
    primary = start_named(NamedZone(ZONE, records))
    finder = ServerFinder(
        DnsQueryClient(),
        get_primary=lambda: primary.address,
        look_up_addresses=resolve_no_addresses,
        port=primary.port,
    )
    verifier = LiveVerifier(nursery, finder)
    verifier.expect("192.0.2.1")
    await verifier.wait_until(lambda: verifier.verified_keys == [WWW_KEY])
    assert verifier.reports[-1].unasked == ("ns9.example.net has no address",)
    verifier.expect("192.0.2.2")
    await verifier.wait_until(lambda: bool(verifier.lag_message_by_server))
    assert list(verifier.lag_message_by_server) == [f"ns1.example.org (127.0.0.1:{primary.port})"]


async def test_zone_without_known_name_servers_is_unverified(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    primary = start_named(NamedZone("example.net"))
    finder = ServerFinder(
        DnsQueryClient(),
        get_primary=lambda: primary.address,
        look_up_addresses=resolve_no_addresses,
        name_servers=resolve_no_addresses,
    )
    verifier = LiveVerifier(nursery, finder)
    verifier.expect("192.0.2.1")
    await verifier.wait_until(lambda: bool(verifier.reports))
    assert verifier.reports == [
        VerificationReport(ZONE, unverified="no name servers are known for example.org")
    ]


async def test_delegated_name_gets_no_authoritative_response(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    primary = start_named(NamedZone(ZONE, "sub NS ns1\n"))
    verifier = LiveVerifier(nursery, make_server_finder(primary))
    verifier.expect("192.0.2.1", name="www.sub.example.org")
    await verifier.wait_until(lambda: bool(verifier.lag_message_by_server))
    assert "non-authoritative" in verifier.lag_message_by_server[server_label(primary)]


async def test_response_too_long_for_udp_is_fetched_by_tcp(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    addresses = tuple(f"192.0.2.{i}" for i in range(1, 101))
    primary = start_named(NamedZone(ZONE, "".join(f"www A {address}\n" for address in addresses)))
    verifier = LiveVerifier(nursery, make_server_finder(primary))
    verifier.expect(*addresses)
    await verifier.wait_until(lambda: verifier.verified_keys == [WWW_KEY])


@pytest.mark.slow
async def test_removed_name_counts_as_absent_despite_wildcard(
    nursery: trio.Nursery, start_named: StartNamed
) -> None:
    primary = start_named(
        NamedZone(ZONE, "www A 192.0.2.1\n* A 192.0.2.99\n"), zone_defaults=ALLOW_TRANSFER
    )
    replica = start_secondary(start_named, primary)
    verifier = LiveVerifier(nursery, make_server_finder(primary, replica))
    verifier.expect("192.0.2.1")
    await verifier.wait_until(lambda: verifier.verified_keys == [WWW_KEY])
    publish_addresses(primary)
    verifier.expect()
    await verifier.wait_until(
        lambda: list(verifier.lag_message_by_server) == [server_label(replica)]
    )
    replica.rndc("retransfer", ZONE)
    await verifier.wait_until(lambda: verifier.verified_keys == [WWW_KEY, WWW_KEY])
