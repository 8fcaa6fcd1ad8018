"""Dynamic updates to a real PowerDNS, which compares prerequisites as text."""

import base64
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path

import pytest

from dnslb.errors import ProviderRefusal
from dnslb.providers.bind import reader
from dnslb.providers.bind.connections import DnsServerClient
from dnslb.providers.bind.primary_server import PrimaryServer, TsigKey
from dnslb.providers.bind.provider import Rfc2136Provider
from dnslb.providers.bind.replica_cache import ReplicaCacheDetector
from tests.providers.bind.harness import WWW, ZONE, address_rrset, apply_plan, make_plan
from tests.system.servers.pdns import Pdns, make_api_rrset, start_pdns

pytestmark = pytest.mark.slow

OLD = "old.example.org"
NAMES = frozenset({WWW, OLD})
OLD_RRSET = address_rrset(OLD, "2001:db8::21")
OLD_REPLACEMENT = address_rrset(OLD, "2001:db8::22")


def open_provider(server: Pdns) -> aclosing[Rfc2136Provider]:
    return aclosing(Rfc2136Provider(("127.0.0.1", server.port), None, "tests", uses_marker=False))


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pdns]:
    """A server that stores the address of `OLD` in a longer form than it returns."""
    monkeypatch.setattr(reader, "RETRY_DELAYS_S", (0.0, 0.001, 0.001, 0.001, 0.001))
    pdns = start_pdns(tmp_path, "dnsupdate=yes")
    pdns.add_zone(ZONE, make_api_rrset(WWW, "A", "192.0.2.1", "192.0.2.2"))
    pdns.insert_row("records", ZONE, name=OLD, type="AAAA", content="2001:db8:0:0::21", ttl=60)
    yield pdns
    pdns.stop()


@pytest.fixture
async def provider(server: Pdns) -> AsyncIterator[Rfc2136Provider]:
    async with open_provider(server) as new_provider:
        yield new_provider


async def test_record_that_cannot_be_confirmed_blocks_only_itself(
    server: Pdns, provider: Rfc2136Provider
) -> None:
    reading = await provider.read(ZONE, NAMES)

    assert reading.rrsets[OLD_RRSET.key] == OLD_RRSET
    assert list(reading.blockers) == [OLD_RRSET.key]
    assert "PowerDNS compares records as text" in reading.blockers[OLD_RRSET.key].fix
    await apply_plan(provider, make_plan(reading, address_rrset(WWW, "192.0.2.2")))
    assert server.records(ZONE)[WWW, "A"] == (60, ["192.0.2.2"])
    with pytest.raises(ProviderRefusal, match=f"cannot update {OLD} AAAA.*shortest form"):
        await apply_plan(provider, make_plan(reading, OLD_REPLACEMENT))


async def test_corrected_record_can_be_updated_before_the_next_read(
    server: Pdns, provider: Rfc2136Provider
) -> None:
    reading = await provider.read(ZONE, NAMES)
    server.change(ZONE, make_api_rrset(OLD, "AAAA", "2001:db8::21"))

    await apply_plan(provider, make_plan(reading, OLD_REPLACEMENT))

    assert server.records(ZONE)[OLD, "AAAA"] == (60, ["2001:db8::22"])
    assert (await provider.read(ZONE, NAMES)).blockers == {}


async def test_later_reads_do_not_wait_for_the_known_record(
    provider: Rfc2136Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    first_reading = await provider.read(ZONE, NAMES)
    # A pause of this length would fail the read.
    monkeypatch.setattr(reader, "RETRY_DELAYS_S", (0.0, -1.0))

    assert (await provider.read(ZONE, NAMES)).blockers == first_reading.blockers


async def test_refusal_of_another_host_names_the_setting_that_allows_it(tmp_path: Path) -> None:
    server = start_pdns(tmp_path, "dnsupdate=yes", "allow-dnsupdate-from=192.0.2.0/24")
    try:
        server.add_zone(ZONE, make_api_rrset(WWW, "A", "192.0.2.1"))
        async with open_provider(server) as provider:
            with pytest.raises(ProviderRefusal, match=r"REFUSED.*allow-dnsupdate-from"):
                await provider.rehearse(ZONE, [WWW])
    finally:
        server.stop()


async def test_caches_of_replicas_are_allowed_for(provider: Rfc2136Provider) -> None:
    assert (await provider.read(ZONE, frozenset({WWW}))).replica_cache_s == 20


async def test_powerdns_is_detected_with_a_key_too(server: Pdns, caplog) -> None:
    key = TsigKey("dnslb-key", "hmac-sha256", bytes(32))
    server.add_tsig_key(key.name, key.algorithm, base64.b64encode(key.secret).decode())
    async with aclosing(DnsServerClient(PrimaryServer("127.0.0.1", server.port, key))) as client:
        assert await ReplicaCacheDetector(client).duration_s() == 20
    assert not caplog.text
