"""The convergence suite: with every provider, writes converge and routine work is paced.

The controller runs in simulated time, and its reads and writes go to the provider of a bench.
"""

from __future__ import annotations

from dataclasses import replace

from dnslb.decide.events_and_actions import (
    Event,
    SettingsChanged,
    WriteEnded,
    ZoneRead,
    ZonesPossiblyChanged,
)
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.rate_limit import CallLimits, RateLimit
from dnslb.model.dns.records import Capabilities, ReadOutcome, RRset, RRsetKey, WriteOutcome
from dnslb.model.state.stored_state import StoredState
from dnslb.ports import Provider
from tests.conformance.provider import TOKEN, WWW, ZONE, ProviderBench, rrset
from tests.decide.world import World, balancer, settings

A, B, C, FOREIGN = "192.0.2.1", "192.0.2.2", "192.0.2.3", "203.0.113.9"
KEY = RRsetKey(WWW, "A")


class Driven:
    """A controller in front of a real provider."""

    def __init__(
        self,
        provider: Provider,
        *balancers: LoadBalancer,
        limits: CallLimits | None = None,
        state: StoredState | None = None,
        download_interval_s: float = 25.0,
        adopt_existing: bool = True,
    ) -> None:
        self._provider = provider
        configured = settings(
            *balancers,
            # The bench has taken the marker already.
            capabilities=Capabilities(call_limits=limits or provider.capabilities.call_limits),
            adopt_existing=adopt_existing,
            download_interval_s=download_interval_s,
        )
        self.world = World(configured, state=state or StoredState(), slow=True)
        self.world.hold_reads = True
        self.writes: list[float] = []
        """When each write was made."""
        self.reads: list[tuple[float, int]] = []
        """When each read was made, and its calls."""

    async def start(self, down: str = "") -> Driven:
        self.world.start()
        await self.answer()
        self.world.vote_all({A: "up", B: "up", C: "up", down: "down"})
        await self.wait(5)
        return self

    async def answer(self) -> None:
        """Execute the reads and writes that the controller has requested."""
        world = self.world
        while world.reads_held or world.waiting:
            if world.reads_held:
                asked = world.reads_held.pop(0)
                reading = await self._provider.read(asked.zone, asked.names, scan=asked.scan)
                self.reads.append((world.now.mono, reading.calls))
                world.feed(ZoneRead(ReadOutcome(asked.zone, reading)))
                continue
            plan = world.waiting.pop(0)
            write = await self._provider.prepare(plan, TOKEN)
            try:
                receipt = await write.send()
            finally:
                await write.aclose()
            self.writes.append(world.now.mono)
            world.feed(WriteEnded(WriteOutcome(plan, receipt)))

    async def feed(self, event: Event) -> None:
        self.world.feed(event)
        await self.answer()

    async def wait(self, seconds: int) -> None:
        for _ in range(seconds):
            self.world.wait(1)
            self.world.vote_all({})
            await self.answer()

    async def vote(self, address: str, word: str) -> None:
        self.world.vote_all({address: word})
        await self.answer()
        await self.wait(4)

    async def configure(self, *balancers: LoadBalancer) -> None:
        self.world.settings = replace(self.world.settings, loadbalancers=balancers)
        await self.feed(SettingsChanged(self.world.settings))

    async def assert_quiet_minute(self, writes: int) -> None:
        """Check that there have been so many writes, and that a minute adds none."""
        assert len(self.writes) == writes
        reads = len(self.reads)
        await self.wait(60)
        assert len(self.reads) > reads
        assert len(self.writes) == writes
        assert not {"drift", "drift-restored", "rival-writer"} & set(self.world.kinds())


async def stored(provider: Provider, name: str = WWW) -> RRset | None:
    return (await provider.read(ZONE, frozenset({name}))).rrsets.get(RRsetKey(name, "A"))


async def edit(bench: ProviderBench, driven: Driven, *values: str) -> None:
    """Replace the addresses at WWW behind the controller's back, and let it notice."""
    await bench.edit(KEY, rrset(WWW, *values) if values else None)
    await driven.feed(ZonesPossiblyChanged((ZONE,)))


class ConvergenceSuite:
    async def test_no_further_write_follows_within_a_minute_of_each_change(
        self, bench: ProviderBench
    ) -> None:
        driven = await Driven(bench.provider, balancer(WWW, A, B, C, ttl=60)).start()
        await driven.assert_quiet_minute(writes=1)
        await driven.vote(A, "down")
        await driven.assert_quiet_minute(writes=2)
        await driven.configure(balancer(WWW, A, B, C, ttl=90))
        await driven.assert_quiet_minute(writes=3)
        successor = Driven(bench.provider, balancer(WWW, A, B, C, ttl=90), state=driven.world.state)
        await successor.start(down=A)
        await successor.assert_quiet_minute(writes=0)

    async def test_repeated_repairs_back_off_but_withdrawals_and_restorations_do_not(
        self, bench: ProviderBench
    ) -> None:
        generous = CallLimits((RateLimit(100_000, 1.0),))
        lb = balancer(WWW, A, B, ttl=60)
        driven = await Driven(bench.provider, lb, limits=generous).start()
        driven.writes.clear()
        for _ in range(3):
            await edit(bench, driven, A, B, FOREIGN)
        assert len(driven.writes) == 2
        assert "rival-writer" in driven.world.kinds()
        await edit(bench, driven)
        assert len(driven.writes) == 3
        await edit(bench, driven, A, B, FOREIGN)
        assert len(driven.writes) == 3
        await driven.vote(A, "down")
        found = await stored(bench.provider)
        assert found is not None
        assert found.values == (B,)
        assert "rival-writer" in driven.world.kinds()

    async def test_routine_calls_use_at_most_half_of_the_limit(self, bench: ProviderBench) -> None:
        limits = CallLimits((RateLimit(20, 60.0),))
        lb = balancer(WWW, A, B, ttl=60)
        driven = await Driven(bench.provider, lb, limits=limits, download_interval_s=1.0).start()
        driven.writes.clear()
        await driven.wait(55)
        assert sum(calls for _, calls in driven.reads[1:]) <= 10
        assert len(driven.reads) > 2
        await driven.vote(A, "down")
        assert len(driven.writes) == 1

    async def test_first_record_below_a_wildcard_is_held_until_approved(
        self, bench: ProviderBench
    ) -> None:
        served, beside, parent = (f"{one}.wild.{ZONE}" for one in ("a.b", "x.ent", "ent"))
        for record in (
            rrset(f"*.wild.{ZONE}", FOREIGN),
            rrset(f"*.wild.{ZONE}", "2001:db8::9"),
            # Its parent is an empty non-terminal, which the wildcard does not cover.
            rrset(f"host.ent.wild.{ZONE}", FOREIGN),
        ):
            await bench.edit(record.key, record)
        balancers = (balancer(name, A, ttl=60) for name in (served, beside, parent))
        driven = await Driven(bench.provider, *balancers).start()
        reading = await bench.provider.read(ZONE, frozenset({served, beside, parent}))
        assert {key.name for key in reading.rrsets} == {beside, parent}
        (row,) = [row for row in driven.world.status.attention if row.kind == "held-wildcard"]
        assert row.sentence == (
            f"{served} is currently answered by the wildcard *.wild.{ZONE}; its own record ({A}) "
            f"would override the wildcard, and b.wild.{ZONE} and other names below it would stop "
            "resolving. The name would lose its AAAA records"
        )
        assert driven.world.command("approve", row.subject).ok
        await driven.answer()
        assert await stored(bench.provider, served) is not None
        assert not driven.world.held()
