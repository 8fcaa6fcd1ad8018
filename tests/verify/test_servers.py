"""Finding a zone's name servers: from the configuration, from the primary, or by lookup."""

import socket
from collections.abc import Mapping

import pytest
import trio

from dnslb.errors import NameServersUnknown, ProviderTemporary
from dnslb.net.dns.wire import CLASS_CHAOS, DnsResponse
from dnslb.verify.dns_query import Answer, DnsQueryClient, NameServer, Question, to_answer
from dnslb.verify.servers import (
    LOCAL_SERVER,
    SERVERS_MAX,
    ServerFinder,
    ZoneServers,
    resolve_addresses,
)
from tests.verify.responses import make_response

PRIMARY_ADDRESS = ("10.0.0.10", 5300)


class FakePrimary(DnsQueryClient):
    """A primary that serves these records, and refuses queries for any other name."""

    def __init__(self, records_by_question: Mapping[str, tuple[str, ...]]) -> None:
        super().__init__()
        self.records_by_question = records_by_question
        self.queried_servers: list[NameServer] = []

    async def query(
        self, server: NameServer, asked: Question, limit_s: float, *, signed: bool = True
    ) -> Answer:
        return to_answer(asked, await self.exchange(server, asked, limit_s))

    async def exchange(
        self, server: NameServer, asked: Question, limit_s: float, *, signed: bool = True
    ) -> DnsResponse:
        await trio.lowlevel.checkpoint()
        self.queried_servers.append(server)
        records = self.records_by_question.get(f"{asked.name} {asked.rtype}")
        if records is None:
            return make_response(asked, rcode="REFUSED", has_aa_flag=False)
        return make_response(
            asked, *(f"{asked.name}. 60 IN {asked.rtype} {value}" for value in records)
        )


class FakeResolver:
    """A fake system resolver. Lookups of the names in ``failing_name`` fail."""

    def __init__(self, failing_name: str = "", **values_by_name: tuple[str, ...]) -> None:
        self._values_by_name = {
            name.replace("_", "."): values for name, values in values_by_name.items()
        }
        self._failing_name = failing_name
        self.queries: list[str] = []

    async def __call__(self, name: str) -> tuple[str, ...]:
        await trio.lowlevel.checkpoint()
        self.queries.append(name)
        if name == self._failing_name:
            raise NameServersUnknown(f"{name} could not be looked up")
        return self._values_by_name.get(name, ())


NS_RESOLVER = FakeResolver(example_org=("ns2.example.net", "ns1.example.org"))
ADDRESS_RESOLVER = FakeResolver(
    ns1_example_org=("10.0.0.1", "fd00::1"), ns2_example_net=("10.0.0.2",)
)


async def test_configured_servers_replace_ns_records() -> None:
    servers = (("10.0.0.53", 53), ("ns1.example.org", 54))
    finder = ServerFinder(
        DnsQueryClient(),
        configured_servers=servers,
        name_servers=NS_RESOLVER,
        look_up_addresses=ADDRESS_RESOLVER,
    )
    assert await finder.find("example.org") == ZoneServers(
        (
            NameServer("10.0.0.53", 53),
            NameServer("10.0.0.1", 54, "ns1.example.org"),
            NameServer("fd00::1", 54, "ns1.example.org"),
        )
    )


async def test_each_name_server_address_is_a_separate_server() -> None:
    finder = ServerFinder(
        DnsQueryClient(), name_servers=NS_RESOLVER, look_up_addresses=ADDRESS_RESOLVER
    )
    assert await finder.find("example.org") == ZoneServers(
        (
            NameServer("10.0.0.1", 53, "ns1.example.org"),
            NameServer("fd00::1", 53, "ns1.example.org"),
            NameServer("10.0.0.2", 53, "ns2.example.net"),
        )
    )


async def test_primary_is_queried_first_and_the_resolver_for_the_rest() -> None:
    primary = FakePrimary(
        {
            "example.org NS": ("ns1.example.org.", "ns2.example.net."),
            "ns1.example.org A": ("10.0.0.77",),
            "ns1.example.org AAAA": (),
        }
    )
    ns_resolver = FakeResolver()
    finder = ServerFinder(
        primary,
        get_primary=lambda: PRIMARY_ADDRESS,
        name_servers=ns_resolver,
        look_up_addresses=ADDRESS_RESOLVER,
    )
    assert await finder.find("example.org") == ZoneServers(
        (
            NameServer("10.0.0.77", 53, "ns1.example.org"),
            NameServer("10.0.0.2", 53, "ns2.example.net"),
        )
    )
    assert ns_resolver.queries == []
    assert set(primary.queried_servers) == {NameServer(*PRIMARY_ADDRESS, owns_key=True)}


async def test_resolver_is_used_if_primary_returns_nothing() -> None:
    finder = ServerFinder(
        FakePrimary({}),
        get_primary=lambda: PRIMARY_ADDRESS,
        name_servers=NS_RESOLVER,
        look_up_addresses=ADDRESS_RESOLVER,
    )
    assert len((await finder.find("example.org")).servers) == 3


async def test_provider_name_servers_are_used_with_fallback_to_resolver() -> None:
    async def fail_lookup(zone: str) -> tuple[str, ...]:
        await trio.lowlevel.checkpoint()
        raise ProviderTemporary("429")

    resolver = FakeResolver(example_org=("ns1.example.org",))
    for provider_resolver, server_count in ((resolver, 2), (FakeResolver(), 3), (fail_lookup, 3)):
        finder = ServerFinder(
            DnsQueryClient(),
            provider=provider_resolver,
            name_servers=NS_RESOLVER,
            look_up_addresses=ADDRESS_RESOLVER,
        )
        assert len((await finder.find("example.org")).servers) == server_count


async def test_name_server_without_address_is_skipped_and_reported() -> None:
    address_resolver = FakeResolver(ns1_example_org=("10.0.0.1",))
    finder = ServerFinder(
        DnsQueryClient(), name_servers=NS_RESOLVER, look_up_addresses=address_resolver
    )
    assert await finder.find("example.org") == ZoneServers(
        (NameServer("10.0.0.1", 53, "ns1.example.org"),), ("ns2.example.net has no address",)
    )


async def test_discovery_fails_if_no_name_server_has_an_address() -> None:
    finder = ServerFinder(
        DnsQueryClient(), name_servers=NS_RESOLVER, look_up_addresses=FakeResolver()
    )
    with pytest.raises(
        NameServersUnknown, match=r"^ns1.example.org has no address; ns2.example.net has no"
    ):
        await finder.find("example.org")


async def test_failed_host_lookup_is_not_treated_as_no_address() -> None:
    address_resolver = FakeResolver("ns2.example.net", ns1_example_org=("10.0.0.1",))
    finder = ServerFinder(
        DnsQueryClient(), name_servers=NS_RESOLVER, look_up_addresses=address_resolver
    )
    with pytest.raises(NameServersUnknown, match=r"^ns2.example.net could not be looked up"):
        await finder.find("example.org")


async def test_discovery_fails_for_undelegated_zone() -> None:
    finder = ServerFinder(
        DnsQueryClient(), name_servers=FakeResolver(), look_up_addresses=ADDRESS_RESOLVER
    )
    with pytest.raises(NameServersUnknown, match=r"^no name servers are known for example.org"):
        await finder.find("example.org")


async def test_address_under_two_names_is_queried_once() -> None:
    resolver = FakeResolver(ns1_example_org=("10.0.0.1",), ns2_example_net=("10.0.0.1",))
    finder = ServerFinder(DnsQueryClient(), name_servers=NS_RESOLVER, look_up_addresses=resolver)
    assert len((await finder.find("example.org")).servers) == 1


async def test_there_is_a_limit_to_the_servers_of_a_zone() -> None:
    resolver = FakeResolver(
        ns1_example_org=tuple(f"10.0.0.{i}" for i in range(1, 40)), ns2_example_net=()
    )
    zone_servers = await ServerFinder(
        DnsQueryClient(), name_servers=NS_RESOLVER, look_up_addresses=resolver
    ).find("example.org")
    assert len(zone_servers.servers) == SERVERS_MAX
    assert (
        "ns1.example.org (10.0.0.39) is skipped because at most 32 servers are queried"
        in zone_servers.skip_reasons
    )


# -------------------------------------------------------------------------- the system's resolver


async def test_addresses_come_from_the_system() -> None:
    assert "127.0.0.1" in await resolve_addresses("localhost")


@pytest.mark.parametrize(
    ("error", "expected_outcome"),
    [
        (socket.gaierror(socket.EAI_NONAME, "Name or service not known"), ()),
        (UnicodeError("label too long"), ()),
        (socket.gaierror(socket.EAI_AGAIN, "Temporary failure"), "ns1 could not be looked up"),
        (socket.gaierror(socket.EAI_FAIL, "Non-recoverable"), "Non-recoverable"),
    ],
)
async def test_resolver_failure_is_not_treated_as_empty_result(
    monkeypatch: pytest.MonkeyPatch, error: Exception, expected_outcome: tuple[str, ...] | str
) -> None:
    async def raise_error(*_: object, **__: object) -> None:
        raise error

    monkeypatch.setattr(trio.socket, "getaddrinfo", raise_error)
    if isinstance(expected_outcome, str):
        with pytest.raises(NameServersUnknown, match=expected_outcome):
            await resolve_addresses("ns1")
    else:
        assert await resolve_addresses("ns1") == expected_outcome


# ---------------------------------------------------------------- no name servers are known


class FakeLocalServer(DnsQueryClient):
    """A server on this machine that identifies itself."""

    def __init__(self, version: str) -> None:
        super().__init__()
        self.version = version

    async def exchange(
        self, server: NameServer, asked: Question, limit_s: float, *, signed: bool = True
    ) -> DnsResponse:
        await trio.lowlevel.checkpoint()
        assert (server, asked) == (LOCAL_SERVER, ("version.bind", "TXT", CLASS_CHAOS, False))
        return make_response(asked, f'version.bind. 0 CH TXT "{self.version}"')


def auto_detecting_finder(
    provider_resolver: FakeResolver, address_resolver: FakeResolver, version: str = "9.18.33"
) -> ServerFinder:
    return ServerFinder(
        FakeLocalServer(version),
        provider=provider_resolver,
        look_up_addresses=address_resolver,
        auto_detects=True,
    )


async def test_local_name_server_is_queried_in_addition_to_ns_records() -> None:
    assert await auto_detecting_finder(NS_RESOLVER, ADDRESS_RESOLVER).find(
        "example.org"
    ) == ZoneServers(
        (
            NameServer("10.0.0.1", 53, "ns1.example.org", detected=True),
            NameServer("fd00::1", 53, "ns1.example.org", detected=True),
            NameServer("10.0.0.2", 53, "ns2.example.net", detected=True),
            LOCAL_SERVER,
        )
    )


async def test_server_on_this_machine_is_not_queried_twice() -> None:
    address_resolver = FakeResolver(ns1_example_org=("127.0.0.1",))
    zone_servers = await auto_detecting_finder(
        FakeResolver(example_org=("ns1.example.org",)), address_resolver
    ).find("example.org")
    assert zone_servers == ZoneServers(
        (NameServer("127.0.0.1", 53, "ns1.example.org", detected=True),)
    )


async def test_dnsmasq_on_this_machine_is_a_resolver() -> None:
    """It forwards all queries, and responds as if it served the zone."""
    zone_servers = await auto_detecting_finder(FakeResolver(), FakeResolver(), "dnsmasq-2.90").find(
        "example.org"
    )
    assert zone_servers == ZoneServers(
        (), ("this machine (127.0.0.1) is a resolver, not an authoritative server",)
    )


async def test_unresolvable_hosts_and_documentation_addresses_are_skipped() -> None:
    address_resolver = FakeResolver(
        "ns2.example.net", ns1_example_org=("192.0.2.53", "2001:db8::53")
    )
    skip_reason = "an address reserved for documentation"
    assert await auto_detecting_finder(NS_RESOLVER, address_resolver).find(
        "example.org"
    ) == ZoneServers(
        (LOCAL_SERVER,),
        (
            f"ns1.example.org is skipped because it resolves to 192.0.2.53, {skip_reason}",
            f"ns1.example.org is skipped because it resolves to 2001:db8::53, {skip_reason}",
            "ns2.example.net could not be looked up",
        ),
    )


async def test_documentation_addresses_are_queried_only_if_configured() -> None:
    address_resolver = FakeResolver(ns1_example_org=("192.0.2.53",), ns2_example_net=("10.0.0.2",))
    zone_servers = await ServerFinder(
        DnsQueryClient(), name_servers=NS_RESOLVER, look_up_addresses=address_resolver
    ).find("example.org")
    assert zone_servers.servers == (NameServer("10.0.0.2", 53, "ns2.example.net"),)
    servers = (("192.0.2.53", 53),)
    zone_servers = await ServerFinder(
        DnsQueryClient(), configured_servers=servers, auto_detects=True
    ).find("example.org")
    assert zone_servers == ZoneServers((NameServer("192.0.2.53", 53),))
