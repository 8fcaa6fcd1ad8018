"""How long the replicas of a zone are taken to cache responses, with a real PowerDNS."""

from __future__ import annotations

from pathlib import Path

import pytest

from dnslb.config.load import load_config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.errors import ProviderTemporary
from dnslb.net.clock import Clock
from dnslb.providers.powerdns.api import PowerDnsApi
from tests.providers.powerdns.harness import WWW, ZONE, provider
from tests.system.servers.pdns import API_KEY, Pdns, pdns, pdns_server, start_pdns

pytestmark = pytest.mark.slow

__all__ = ["pdns", "pdns_server"]
ONE_SERVER = ["ns1.example.net."]
TWO_SERVERS = [*ONE_SERVER, "ns2.example.net."]


async def read_cache_s(server: Pdns) -> int:
    return (await provider(server.url).read(ZONE, frozenset({WWW}))).replica_cache_s


@pytest.mark.parametrize(
    ("kind", "name_servers", "expected_s"),
    [("Native", TWO_SERVERS, 20), ("Native", ONE_SERVER, 0), ("Master", TWO_SERVERS, 0)],
)
async def test_only_a_native_zone_with_several_name_servers_has_replicas(
    pdns: Pdns, kind: str, name_servers: list[str], expected_s: int
) -> None:
    pdns.add_zone(ZONE, kind=kind, nameservers=name_servers)
    assert await read_cache_s(pdns) == expected_s


async def test_verify_servers_count_as_name_servers(pdns: Pdns, tmp_path: Path) -> None:
    pdns.add_zone(ZONE, nameservers=ONE_SERVER)
    (tmp_path / "key").write_text(API_KEY)
    (tmp_path / "dnslb.toml").write_text(
        f'election = "singleton"\ninstance-identifier = "a"\nstate-dir = "{tmp_path}"\n'
        f'provider = "powerdns"\nowner-id = "tests"\npowerdns-url = "{pdns.url}"\n'
        f'powerdns-key = "file:{tmp_path}/key"\nverify-servers = ["127.0.0.1", "127.0.0.2"]\n'
    )
    config = load_config(["--config", str(tmp_path / "dnslb.toml")], {})

    reading = await make_provider_bundle(config, Clock()).provider.read(ZONE, frozenset({WWW}))

    assert reading.replica_cache_s == 20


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
