"""Querying a zone's serial from its servers, against a real BIND."""

import pytest

from dnslb.errors import NameServersUnknown
from dnslb.model.dns.records import is_newer_serial, serial_distance
from dnslb.verify.dns_query import DnsQueryClient
from dnslb.verify.servers import ServerFinder, ZoneSerialQuerier
from tests.system.ports import free_port
from tests.system.servers.named import NamedZone, StartNamed

ZONE = "example.org"


def make_querier(*servers: tuple[str, int]) -> ZoneSerialQuerier:
    client = DnsQueryClient()
    return ZoneSerialQuerier(ServerFinder(client, configured_servers=servers), client)


@pytest.mark.slow
async def test_serial_or_failure_is_reported_for_each_server(start_named: StartNamed) -> None:
    server, other_server = start_named(NamedZone(ZONE)), start_named(NamedZone("example.net"))
    server.change(ZONE, lambda update: update.add(f"www.{ZONE}.", 60, "A", "192.0.2.1"))
    closed_address = ("127.0.0.1", free_port())
    server_serials = await make_querier(server.address, other_server.address, closed_address).query(
        ZONE
    )
    assert [server_serial.serial for server_serial in server_serials] == [2, None, None]
    assert [server_serial.sentence for server_serial in server_serials] == [
        "returns serial 2",
        "returns REFUSED",
        "does not respond (connection refused)",
    ]
    assert server_serials[0].server == f"127.0.0.1:{server.port}"


async def test_parent_zone_soa_is_not_used_as_serial(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE))
    (server_serial,) = await make_querier(server.address).query(f"inner.{ZONE}")
    assert server_serial.serial is None
    assert "it returns no SOA record" in server_serial.sentence


async def test_serial_lookup_without_name_servers_raises_error() -> None:
    async def look_up_no_servers(name: str) -> tuple[str, ...]:
        return ()

    client = DnsQueryClient()
    finder = ServerFinder(client, name_servers=look_up_no_servers)
    with pytest.raises(NameServersUnknown, match="no name servers are known"):
        await ZoneSerialQuerier(finder, client).query(ZONE)


def test_serials_wrap_around() -> None:
    assert is_newer_serial(2, reference=1)
    assert not is_newer_serial(1, reference=1)
    assert not is_newer_serial(1, reference=2)
    assert is_newer_serial(5, reference=2**32 - 5)
    assert not is_newer_serial(2**32 - 5, reference=5)
    assert serial_distance(2**32 - 1, 1) == 2
    assert serial_distance(1, 2**32 - 1) == -2
    assert not is_newer_serial(2**31, reference=0), "half a circle apart: neither is newer"
    assert not is_newer_serial(0, reference=2**31)
