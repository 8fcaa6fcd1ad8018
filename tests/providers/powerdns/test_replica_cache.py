"""How long the replicas of a zone are taken to cache responses, with a real PowerDNS."""

from pathlib import Path

import pytest

from dnslb.errors import ProviderTemporary
from dnslb.providers.powerdns.api import PowerDnsApi
from tests.providers.powerdns.harness import WWW, ZONE, provider
from tests.system.servers.pdns import Pdns, pdns, pdns_server, start_pdns

pytestmark = pytest.mark.slow

__all__ = ["pdns", "pdns_server"]
ONE_SERVER = ["ns1.example.net."]
TWO_SERVERS = [*ONE_SERVER, "ns2.example.net."]


async def read_cache_s(server: Pdns) -> int:
    return (await provider(server.url).read(ZONE, frozenset({WWW}))).replica_cache_s


@pytest.mark.parametrize(
    ("kind", "name_servers", "expected_s"),
    [("Native", TWO_SERVERS, 20), ("Native", ONE_SERVER, 20), ("Master", TWO_SERVERS, 0)],
)
async def test_every_native_zone_may_have_replicas(
    pdns: Pdns, kind: str, name_servers: list[str], expected_s: int
) -> None:
    pdns.add_zone(ZONE, kind=kind, nameservers=name_servers)
    assert await read_cache_s(pdns) == expected_s


@pytest.mark.parametrize(("cache_ttl", "expected_s"), [(45, 45), (0, 20)])
async def test_configured_cache_ttl_counts_if_it_exceeds_the_default(
    tmp_path: Path, cache_ttl: int, expected_s: int
) -> None:
    server = start_pdns(tmp_path, f"cache-ttl={cache_ttl}")
    try:
        server.add_zone(ZONE, nameservers=TWO_SERVERS)
        assert await read_cache_s(server) == expected_s
    finally:
        server.stop()


async def test_unreadable_settings_do_not_fail_the_read_of_a_zone(
    pdns: Pdns, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def fail(api: PowerDnsApi) -> None:
        raise ProviderTemporary("HTTP 500")

    monkeypatch.setattr(PowerDnsApi, "_read_settings", fail)
    pdns.add_zone(ZONE, nameservers=TWO_SERVERS)

    assert await read_cache_s(pdns) == 20
    assert "could not read cache-ttl, so dnslb assumes 20 s: HTTP 500" in caplog.text
