"""An RFC 2136 provider on a real BIND, and the operations that its tests share."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import dns.update
import trio

from dnslb.model.current_time import Now
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey, WriteReceipt, ZoneReading
from dnslb.model.election.lease import FencingToken
from dnslb.net.clock import Clock
from dnslb.ports import Fence
from dnslb.providers.bind.primary_server import TsigKey
from dnslb.providers.bind.provider import Rfc2136Provider
from tests.system.servers.named import DNSLB_TSIG_KEY, Named

ZONE, WWW, API = "example.org", "www.example.org", "api.example.org"
TOKEN = FencingToken("tests", 1, 1, "nonce")
NEXT_TOKEN = TOKEN._replace(term=2, nonce="next")
type ZoneEdit = Callable[[dns.update.UpdateMessage], object]


def address_rrset(name: str, *values: str, ttl: int = 60) -> RRset:
    rtype = "AAAA" if ":" in values[0] else "A"
    return RRset(RRsetKey(name, rtype), ttl, tuple(sorted(values)))


def make_plan(
    reading: ZoneReading, *rrsets: RRset, deleted_keys: tuple[RRsetKey, ...] = ()
) -> Plan:
    desired_by_key: dict[RRsetKey, RRset | None] = {r.key: r for r in rrsets} | dict.fromkeys(
        deleted_keys
    )
    changes = tuple(
        RRsetChange(key, reading.rrsets.get(key), rrset, "a test", "health", "a test")
        for key, rrset in desired_by_key.items()
    )
    return Plan(reading.zone, changes, TOKEN.term)


async def write_rrsets(
    provider: Rfc2136Provider, *rrsets: RRset, token: FencingToken = TOKEN
) -> WriteReceipt:
    """Reads, plans, prepares and sends, as the daemon does."""
    reading = await provider.read(ZONE, frozenset(rrset.key.name for rrset in rrsets))
    return await apply_plan(provider, make_plan(reading, *rrsets), token)


async def apply_plan(
    provider: Rfc2136Provider, zone_plan: Plan, token: FencingToken = TOKEN
) -> WriteReceipt:
    prepared_write = await provider.prepare(zone_plan, token)
    try:
        return await prepared_write.send()
    finally:
        await prepared_write.aclose()


async def edit_zone(server: Named, edit: ZoneEdit, zone: str = ZONE) -> None:
    """Change the zone externally."""
    await trio.to_thread.run_sync(server.change, zone, edit)


async def read_records(server: Named, zone: str = ZONE) -> list[str]:
    return await trio.to_thread.run_sync(server.records, zone)


class ShiftedClock(Clock):
    """The real clocks, ``mono_offset_s`` and ``wall_offset_s`` set forward by seconds."""

    def __init__(self, *, mono_offset_s: float = 0.0, wall_offset_s: float = 0.0) -> None:
        self.mono, self.wall = mono_offset_s, wall_offset_s

    def now(self) -> Now:
        now = super().now()
        return now._replace(mono=now.mono + self.mono, wall=now.wall + self.wall)


class FrozenClock(ShiftedClock):
    """A clock whose monotonic time advances only when the test moves it."""

    def now(self) -> Now:
        return super().now()._replace(mono=self.mono)


@asynccontextmanager
async def open_provider(
    server: Named,
    key: TsigKey | None = DNSLB_TSIG_KEY,
    *,
    owner_id: str = TOKEN.owner_id,
    uses_marker: bool = True,
    fence_token: FencingToken | None = None,
    clock: Clock | None = None,
) -> AsyncIterator[Rfc2136Provider]:
    """Create a provider for the server. It first writes ``fence_token`` into the zone's marker."""
    provider = Rfc2136Provider(server.address, key, owner_id, uses_marker, clock=clock)
    try:
        if fence_token is not None:
            await fence_of(provider).take(ZONE, fence_token)
        yield provider
    finally:
        await provider.aclose()


def fence_of(provider: Rfc2136Provider) -> Fence:
    assert provider.fence is not None
    return provider.fence
