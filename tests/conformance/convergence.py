"""The convergence suite: with every provider, writes converge and routine work is paced.

The controller runs in simulated time, and its reads and writes go to the provider of a harness.
"""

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
from dnslb.model.state.stored_state import State
from dnslb.ports import Provider
from tests.conformance.provider import (
    TOKEN,
    WWW,
    ZONE,
    ProviderHarness,
    accepted_ttl,
    address_rrset,
)
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

A, IP_B, IP_C, FOREIGN_IP = "192.0.2.1", "192.0.2.2", "192.0.2.3", "203.0.113.9"
WWW_KEY = RRsetKey(WWW, "A")


class ControllerWithProvider:
    """A controller in front of a real provider."""

    def __init__(
        self,
        provider: Provider,
        *balancers: LoadBalancer,
        limits: CallLimits | None = None,
        state: State | None = None,
        download_interval_s: float = 25.0,
        adopt_existing: bool = True,
    ) -> None:
        self._provider = provider
        sim_settings = settings(
            *balancers,
            # The harness has taken the marker already.
            capabilities=Capabilities(call_limits=limits or provider.capabilities.call_limits),
            adopt_existing=adopt_existing,
            download_interval_s=download_interval_s,
        )
        self.sim = ControllerSim(sim_settings, state=state or State(), holds_writes=True)
        self.sim.holds_reads = True
        self.write_times: list[float] = []
        """When each write was made."""
        self.read_times_and_calls: list[tuple[float, int]] = []
        """When each read was made, and its calls."""

    async def start(self, down_address: str = "") -> ControllerWithProvider:
        self.sim.start()
        await self.run_pending_io()
        self.sim.vote_all({A: "up", IP_B: "up", IP_C: "up", down_address: "down"})
        await self.wait(5)
        return self

    async def run_pending_io(self) -> None:
        """Execute the reads and writes that the controller has requested."""
        sim = self.sim
        while sim.pending_reads or sim.queued_plans:
            if sim.pending_reads:
                request = sim.pending_reads.pop(0)
                reading = await self._provider.read(request.zone, request.names, scan=request.scan)
                self.read_times_and_calls.append((sim.now.mono, reading.calls))
                sim.feed(ZoneRead(ReadOutcome(request.zone, reading)))
                continue
            plan = sim.queued_plans.pop(0)
            prepared_write = await self._provider.prepare(plan, TOKEN)
            try:
                receipt = await prepared_write.send()
            finally:
                await prepared_write.aclose()
            self.write_times.append(sim.now.mono)
            sim.feed(WriteEnded(WriteOutcome(plan, receipt)))

    async def feed_event(self, event: Event) -> None:
        self.sim.feed(event)
        await self.run_pending_io()

    async def wait(self, seconds: int) -> None:
        for _ in range(seconds):
            self.sim.wait(1)
            self.sim.vote_all({})
            await self.run_pending_io()

    async def vote(self, address: str, state: str) -> None:
        self.sim.vote_all({address: state})
        await self.run_pending_io()
        await self.wait(4)

    async def configure(self, *balancers: LoadBalancer) -> None:
        self.sim.settings = replace(self.sim.settings, loadbalancers=balancers)
        await self.feed_event(SettingsChanged(self.sim.settings))

    async def assert_no_more_writes(self, write_count: int) -> None:
        """Check that there have been so many writes, and that a minute adds none."""
        assert len(self.write_times) == write_count
        read_count = len(self.read_times_and_calls)
        await self.wait(60)
        assert len(self.read_times_and_calls) > read_count
        assert len(self.write_times) == write_count
        assert not {"drift", "drift-restored", "rival-writer"} & set(self.sim.alert_kinds())


async def read_stored_rrset(provider: Provider, name: str = WWW) -> RRset | None:
    return (await provider.read(ZONE, frozenset({name}))).rrsets.get(RRsetKey(name, "A"))


async def edit_externally(
    harness: ProviderHarness, controller: ControllerWithProvider, *addresses: str
) -> None:
    """Replace the addresses at WWW behind the controller's back, and let it notice."""
    await harness.edit(WWW_KEY, address_rrset(WWW, *addresses) if addresses else None)
    await controller.feed_event(ZonesPossiblyChanged((ZONE,)))


class ConvergenceSuite:
    async def test_no_further_write_follows_within_a_minute_of_each_change(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        controller = await ControllerWithProvider(
            provider_harness.provider, make_balancer(WWW, A, IP_B, IP_C, ttl=ttl)
        ).start()
        await controller.assert_no_more_writes(write_count=1)
        await controller.vote(A, "down")
        await controller.assert_no_more_writes(write_count=2)
        await controller.configure(make_balancer(WWW, A, IP_B, IP_C, ttl=ttl + 30))
        await controller.assert_no_more_writes(write_count=3)
        successor = ControllerWithProvider(
            provider_harness.provider,
            make_balancer(WWW, A, IP_B, IP_C, ttl=ttl + 30),
            state=controller.sim.state,
        )
        await successor.start(down_address=A)
        await successor.assert_no_more_writes(write_count=0)

    async def test_repeated_repairs_back_off_but_withdrawals_and_restorations_do_not(
        self, provider_harness: ProviderHarness
    ) -> None:
        high_limits = CallLimits((RateLimit(100_000, 1.0),))
        lb = make_balancer(WWW, A, IP_B, ttl=60)
        controller = await ControllerWithProvider(
            provider_harness.provider, lb, limits=high_limits
        ).start()
        controller.write_times.clear()
        for _ in range(3):
            await edit_externally(provider_harness, controller, A, IP_B, FOREIGN_IP)
        assert len(controller.write_times) == 2
        assert "rival-writer" in controller.sim.alert_kinds()
        await edit_externally(provider_harness, controller)
        assert len(controller.write_times) == 3
        await edit_externally(provider_harness, controller, A, IP_B, FOREIGN_IP)
        assert len(controller.write_times) == 3
        await controller.vote(A, "down")
        current_rrset = await read_stored_rrset(provider_harness.provider)
        assert current_rrset is not None
        assert current_rrset.values == (IP_B,)
        assert "rival-writer" in controller.sim.alert_kinds()

    async def test_routine_calls_use_at_most_half_of_the_limit(
        self, provider_harness: ProviderHarness
    ) -> None:
        limits = CallLimits((RateLimit(20, 60.0),))
        lb = make_balancer(WWW, A, IP_B, ttl=60)
        controller = await ControllerWithProvider(
            provider_harness.provider, lb, limits=limits, download_interval_s=1.0
        ).start()
        controller.write_times.clear()
        await controller.wait(55)
        assert sum(call_count for _, call_count in controller.read_times_and_calls[1:]) <= 10
        assert len(controller.read_times_and_calls) > 2
        await controller.vote(A, "down")
        assert len(controller.write_times) == 1

    async def test_first_record_below_a_wildcard_is_held_until_approved(
        self, provider_harness: ProviderHarness
    ) -> None:
        served, sibling_name, parent_name = (
            f"{label}.wild.{ZONE}" for label in ("a.b", "x.ent", "ent")
        )
        for seeded_rrset in (
            address_rrset(f"*.wild.{ZONE}", FOREIGN_IP),
            address_rrset(f"*.wild.{ZONE}", "2001:db8::9"),
            # Its parent is an empty non-terminal, which the wildcard does not cover.
            address_rrset(f"host.ent.wild.{ZONE}", FOREIGN_IP),
        ):
            await provider_harness.edit(seeded_rrset.key, seeded_rrset)
        balancers = (make_balancer(name, A, ttl=60) for name in (served, sibling_name, parent_name))
        controller = await ControllerWithProvider(provider_harness.provider, *balancers).start()
        reading = await provider_harness.provider.read(
            ZONE, frozenset({served, sibling_name, parent_name})
        )
        assert {key.name for key in reading.rrsets} == {sibling_name, parent_name}
        (alert,) = [
            alert for alert in controller.sim.status.attention if alert.kind == "held-wildcard"
        ]
        assert alert.sentence == (
            f"{served} is currently answered by the wildcard *.wild.{ZONE}; its own record ({A}) "
            f"would override the wildcard, and b.wild.{ZONE} and other names below it would stop "
            "resolving. The name would lose its AAAA records"
        )
        assert controller.sim.command("approve", alert.subject).ok
        await controller.run_pending_io()
        assert await read_stored_rrset(provider_harness.provider, served) is not None
        assert not controller.sim.held_ids()
