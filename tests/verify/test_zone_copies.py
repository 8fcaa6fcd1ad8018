"""Which name servers belong to which provider, when several providers host a zone."""

from dataclasses import dataclass

import pytest
import trio
from trio.testing import MockClock

from dnslb.errors import NameServersUnknown, ProviderTemporary
from dnslb.verify.servers import ServerFinder, ZoneServers
from dnslb.verify.zone_copies import SURVEY_TIMEOUT_S, ZoneCopy
from tests.verify.harness import ZONE, FakeNameServers

ADDRESS_BY_HOST = {
    "a1.example": "10.0.1.1",
    "a2.example": "10.0.1.2",
    "b1.example": "10.0.2.1",
    "b2.example": "10.0.2.2",
}
A1, A2, B1, B2 = ALL_HOSTS = tuple(ADDRESS_BY_HOST)


@dataclass
class FakeProvider:
    """A provider whose copy of the zone lists ``hosts``. The system resolver lists all hosts."""

    name: str
    hosts: tuple[str, ...] = ALL_HOSTS
    primary: str = ""
    configured: tuple[str, ...] = ()
    own_host_pattern: str = ""
    error: Exception | None = None
    delay_s: float = 0.0

    def __post_init__(self) -> None:
        self.copy = ZoneCopy(self.name, self._make_finder(), self.own_host_pattern)

    def _make_finder(self, *others: FakeProvider) -> ServerFinder:
        async def list_all_hosts(zone: str) -> tuple[str, ...]:
            await trio.lowlevel.checkpoint()
            return ALL_HOSTS

        async def look_up(host: str) -> tuple[str, ...]:
            await trio.lowlevel.checkpoint()
            return (ADDRESS_BY_HOST[host],)

        copies = [other.copy for other in others]
        return ServerFinder(
            FakeNameServers(),
            configured_servers=tuple((host, 53) for host in self.configured),
            get_primary=lambda: (self.primary, 53) if self.primary else None,
            provider=self._list_hosts,
            name_servers=list_all_hosts,
            look_up_addresses=look_up,
            select_own=lambda zone, listed: self.copy.select_own(zone, listed, copies),
        )

    async def _list_hosts(self, zone: str) -> tuple[str, ...]:
        await trio.sleep(self.delay_s)
        if self.error is not None:
            raise self.error
        return self.hosts

    async def find_beside(self, other: FakeProvider) -> ZoneServers:
        return await self._make_finder(other).find(ZONE)


def hosts_of(zone_servers: ZoneServers) -> list[str | None]:
    return [server.name for server in zone_servers.servers]


async def test_each_primary_belongs_to_its_own_provider() -> None:
    a = FakeProvider("a", (A1, B1), primary=A1)
    b = FakeProvider("b", (A1, B1), primary=B1)
    zone_servers = await a.find_beside(b)
    assert (hosts_of(zone_servers), zone_servers.skip_reasons) == ([A1], ())
    assert hosts_of(await b.find_beside(a)) == [B1]


async def test_server_that_both_copies_list_is_skipped_with_a_reason() -> None:
    zone_servers = await FakeProvider("a", primary=A1).find_beside(FakeProvider("b", primary=B1))
    assert hosts_of(zone_servers) == [A1]
    assert zone_servers.skip_reasons == (
        "a2.example (10.0.1.2) is skipped because it may serve provider b's copy of the zone",
        "b2.example (10.0.2.2) is skipped because it may serve provider b's copy of the zone",
    )


async def test_servers_are_unknown_if_none_can_be_attributed() -> None:
    with pytest.raises(NameServersUnknown, match="may serve provider b's copy"):
        await FakeProvider("a").find_beside(FakeProvider("b"))


async def test_split_horizon_copies_keep_all_their_servers() -> None:
    inside = FakeProvider("inside", (A1, A2))
    outside = FakeProvider("outside", (B1, B2))
    assert hosts_of(await inside.find_beside(outside)) == [A1, A2]
    assert hosts_of(await outside.find_beside(inside)) == [B1, B2]


async def test_views_of_one_primary_share_its_secondaries() -> None:
    inside = FakeProvider("inside", (A1, A2), primary=A1)
    outside = FakeProvider("outside", (A1, A2), primary=A1)
    assert hosts_of(await inside.find_beside(outside)) == [A1, A2]


async def test_hosted_service_is_recognized_by_its_host_names() -> None:
    own = FakeProvider("own")
    hosted = FakeProvider("hosted", (B1, B2), own_host_pattern="^b")
    zone_servers = await own.find_beside(hosted)
    assert (hosts_of(zone_servers), zone_servers.skip_reasons) == ([A1, A2], ())
    assert hosts_of(await hosted.find_beside(own)) == [B1, B2]


async def test_configured_servers_are_verified_only_for_their_own_provider() -> None:
    a = FakeProvider("a", primary=A1)
    b = FakeProvider("b", (B1,), configured=(B1, B2))
    assert hosts_of(await a.find_beside(b)) == [A1, A2]
    assert hosts_of(await b.find_beside(a)) == [B1, B2]


async def test_private_hosted_zone_claims_no_server() -> None:
    private = FakeProvider("private", error=NameServersUnknown("it is a private hosted zone"))
    assert hosts_of(await FakeProvider("public").find_beside(private)) == list(ALL_HOSTS)


async def test_failing_provider_keeps_its_last_known_servers() -> None:
    inside = FakeProvider("inside", (A1, A2))
    outside = FakeProvider("outside", (B1, B2))
    await inside.find_beside(outside)
    outside.error = ProviderTemporary("503")
    assert hosts_of(await inside.find_beside(outside)) == [A1, A2]


async def test_provider_that_has_never_responded_may_own_any_server_but_the_primary(
    autojump_clock: MockClock,
) -> None:
    hanging = FakeProvider("b", (B1, B2), delay_s=3600)
    began_at = trio.current_time()
    assert hosts_of(await FakeProvider("a", primary=A1).find_beside(hanging)) == [A1]
    assert trio.current_time() - began_at < SURVEY_TIMEOUT_S + 1
