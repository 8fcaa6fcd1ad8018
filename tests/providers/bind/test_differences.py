"""Updates that carry only the changed addresses, on real BIND, Knot and PowerDNS servers."""

from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path

import dns.message
import dns.query
import pytest

from dnslb.errors import ProviderConflict
from dnslb.model.dns.records import RRset, ZoneReading
from dnslb.providers.bind.primary_server import TsigKey
from dnslb.providers.bind.provider import BATCH_SIZE_MAX, Rfc2136Provider
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.providers.bind.harness import (
    WWW,
    ZONE,
    address_rrset,
    apply_plan,
    make_plan,
    open_provider,
    write_rrsets,
)
from tests.system.ports import HOST
from tests.system.servers.knot import start_knot
from tests.system.servers.named import DNSLB_TSIG_KEY, UPDATE_POLICY, NamedZone, StartNamed
from tests.system.servers.pdns import Pdns, start_pdns

__all__ = ["start_knot"]
pytestmark = pytest.mark.slow

IPV4 = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
IPV6 = ("2001:db8::a", "2001:db8::b", "2001:db8::c")
BIND_OPTIONS = {
    "bind": UPDATE_POLICY,
    "bind-signed": UPDATE_POLICY + " dnssec-policy default; inline-signing no;",
    # The manual's setting, without which BIND 9.18 leaves the second of two large updates unsigned.
    "bind-inline": UPDATE_POLICY
    + " dnssec-policy default; inline-signing yes; sig-signing-signatures 10000;",
}


@pytest.fixture
def powerdns(tmp_path: Path) -> Iterator[Pdns]:
    server = start_pdns(tmp_path, "dnsupdate=yes")
    server.add_zone(ZONE)
    yield server
    server.stop()


@pytest.fixture(params=[*BIND_OPTIONS, "knot-signed", "powerdns"])
def primary(request: pytest.FixtureRequest) -> tuple[tuple[str, int], TsigKey | None]:
    """The address of a server with an empty zone, and the key that it accepts."""
    if request.param == "powerdns":
        return (HOST, request.getfixturevalue("powerdns").port), None
    if request.param == "knot-signed":
        return request.getfixturevalue("start_knot")(ZONE, "").address, DNSLB_TSIG_KEY
    zone = NamedZone(ZONE, "", BIND_OPTIONS[request.param])
    return request.getfixturevalue("start_named")(zone).address, DNSLB_TSIG_KEY


class Writer:
    """Writes to a zone, and plans from its own writes, as the controller does."""

    def __init__(self, provider: Rfc2136Provider, *rrsets: RRset) -> None:
        self.provider = provider
        self.reading = ZoneReading(ZONE, frozenset(), {rrset.key: rrset for rrset in rrsets})

    async def publish(self, *rrsets: RRset) -> None:
        """Write RRsets, and wait until the server returns them."""
        await apply_plan(self.provider, make_plan(self.reading, *rrsets))
        self.reading = replace(self.reading, rrsets={rrset.key: rrset for rrset in rrsets})
        self.wait_until_served()

    def wait_until_served(self) -> None:
        """Wait for the last write, because a signed copy of the zone may lag."""
        host, port = self.provider.server
        for key, rrset in self.reading.rrsets.items():
            for has_time_left in poll_attempts():
                query = dns.message.make_query(*key)
                answer = dns.query.udp(query, host, WAIT_TIMEOUT_S, port).answer
                served = [RRset(key, r.ttl, tuple(sorted(map(str, r)))) for r in answer]
                if served == [rrset]:
                    break
                assert has_time_left, served


@pytest.fixture
async def writer(primary: tuple[tuple[str, int], TsigKey | None]) -> AsyncIterator[Writer]:
    async with aclosing(Rfc2136Provider(*primary, "tests", uses_marker=False)) as provider:
        yield Writer(provider)


async def test_addresses_and_ttls_change_as_planned(writer: Writer) -> None:
    steps = [
        ((0, 1, 2), 60),
        ((0, 2), 60),  # a withdrawal
        ((1,), 60),  # no address stays
        ((0, 1), 60),  # a recovery
        ((0, 1), 30),  # only the TTL
        ((1,), 90),  # a withdrawal and the TTL
        ((1, 2), 45),  # a recovery and the TTL
    ]
    for indexes, ttl in steps:
        ipv4_rrset = address_rrset(WWW, *(IPV4[i] for i in indexes), ttl=ttl)
        ipv6_rrset = address_rrset(WWW, *(IPV6[i] for i in indexes), ttl=ttl)
        await writer.publish(ipv4_rrset, ipv6_rrset)


async def test_withdrawal_conflicts_if_another_address_has_gone(writer: Writer) -> None:
    await writer.publish(address_rrset(WWW, *IPV4[:2]))
    old_reading = writer.reading
    await writer.publish(address_rrset(WWW, IPV4[0]))

    with pytest.raises(ProviderConflict):
        await apply_plan(writer.provider, make_plan(old_reading, address_rrset(WWW, IPV4[1])))

    writer.wait_until_served()


@pytest.mark.long
@pytest.mark.parametrize("addresses", [IPV4, IPV6], ids=["one-message", "several-messages"])
async def test_full_batch_fails_over(writer: Writer, addresses: tuple[str, ...]) -> None:
    names = [f"customer{number}.{ZONE}" for number in range(BATCH_SIZE_MAX)]
    for published in (addresses, addresses[1:], addresses):
        await writer.publish(*(address_rrset(name, *published) for name in names))


async def test_only_address_is_replaced_under_a_limit_of_one(start_named: StartNamed) -> None:
    policy = 'update-policy { grant "dnslb-key." zonesub A(1) AAAA; };'
    server = start_named(NamedZone(ZONE, f"www A {IPV4[0]}\n", policy))
    async with open_provider(server, uses_marker=False) as provider:
        await Writer(provider, address_rrset(WWW, IPV4[0])).publish(address_rrset(WWW, IPV4[1]))


async def test_powerdns_withdraws_an_address_that_it_stores_in_upper_case(powerdns: Pdns) -> None:
    for address in IPV6[:2]:
        powerdns.insert_row("records", ZONE, name=WWW, type="AAAA", content=address.upper(), ttl=60)
    server = (HOST, powerdns.port)
    async with aclosing(Rfc2136Provider(server, None, "tests", uses_marker=False)) as provider:
        await write_rrsets(provider, address_rrset(WWW, IPV6[1]))

    _, stored = powerdns.records(ZONE)[WWW, "AAAA"]
    assert [address.lower() for address in stored] == [IPV6[1]]
