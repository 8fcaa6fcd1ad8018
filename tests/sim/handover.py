"""A cluster whose members run the real hand-over code in simulated time.

The election is reduced to a variable: `test_cluster` covers Raft, and `tests/election` the Lease.
A test decides what each member's call to each provider does at any time.
"""

from collections import Counter, deque
from dataclasses import dataclass, field
from types import SimpleNamespace

import trio

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.handover.context import HandoverContext, WantedConfig
from dnslb.daemon.handover.leader import HandoverManager
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.decide.events_and_actions import WriteEnded, ZoneRead
from dnslb.errors import (
    CommandRefused,
    OutcomeUnknown,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import (
    Capabilities,
    Failure,
    ReadOutcome,
    WriteOutcome,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.state.decision_settings import ProviderSettings, Settings
from dnslb.model.views.status import ConfigView

OK, DOWN, HANGS, DENIED, THROTTLED = "ok", "down", "hangs", "denied", "throttled"
ENDPOINTS = (EndpointSpec(Monitor("tcp", "192.0.2.1", 80), "192.0.2.1"),)
TIMEOUT_S = 20.0
LEASE_TRANSFER_WAIT_S = 3.2
"""The longest that a leader waits for a hanging write before it passes the lease on."""


def zone_of(provider):
    return f"{provider or 'example'}.org"


class SimulatedProvider:
    """One member's access to one provider, which is also its fence."""

    def __init__(self, sim, member, name):
        self._sim, self._member, self._name = sim, member, name
        self.capabilities = Capabilities(call_limits=sim.limits)

    async def call(self, operation):
        sim = self._sim
        outcome = sim.behaviour(self._member, self._name, operation)
        await trio.sleep(TIMEOUT_S if outcome == HANGS else sim.call_s)
        if outcome == DENIED:
            raise ProviderRefusal("access denied")
        if outcome == THROTTLED:
            raise ProviderTemporary("too many requests", 60.0)
        if outcome == HANGS and operation == "write":
            raise OutcomeUnknown("no response to an update")
        if outcome != OK:
            raise ProviderTemporary("no route to host")

    async def find_zone(self, name):
        if self._sim.is_watched:
            await self.read(name)
        return zone_of(self._name)

    async def read(self, zone):
        self._sim.probe_counts[self._member, self._name] += 1
        await self.call("read")

    async def rehearse(self, zone, names):
        self._sim.permission_test_counts[self._member] += 1
        await self.call("permission test")


class SimulatedMember:
    """Implements `SuccessorCandidates` for its `HandoverManager`, and replaces the controller."""

    def __init__(self, sim, name):
        self.sim, self.name, self.changes_by_provider = sim, name, {}
        self.has_failed_test = name in sim.unready
        self.alerts = ActiveAlerts(trio.current_time, lambda: None)
        self.providers = {
            provider: SimulatedProvider(sim, name, provider) for provider in sim.providers
        }
        self.settings = Settings(
            tuple(
                LoadBalancer(f"www.{zone_of(provider)}", ENDPOINTS) for provider in sim.providers
            ),
            providers=tuple(
                ProviderSettings(
                    name=provider, kind="test", zones=(zone_of(provider),) if provider else ()
                )
                for provider in sim.providers
            ),
            digest="other" if name in sim.misconfigured else "same",
        )
        self.bundles_by_provider = {
            provider_name: ProviderBundle(provider, provider, provider, is_watched=sim.is_watched)
            for provider_name, provider in self.providers.items()
        }
        context = HandoverContext(
            name,
            self.bundles_by_provider,
            lambda: self.settings,
            self.changes_by_provider.values,
            is_leader=lambda: sim.leader == name,
            is_ready=lambda: name not in sim.not_ready,
            alerts=self.alerts,
            record_event=lambda kind, message: sim.log_entries.append(message),
            get_wanted_config=self._desired_config,
        )
        self.handover = HandoverManager(self, context, self)

    def record_refusal(self, write, error):
        self.has_failed_test = True

    def _desired_config(self):
        sim = self.sim
        if sim.leader != self.name or sim.active_digest in (None, self.settings.digest):
            return None
        return WantedConfig(
            len(sim.handovers), ConfigView(sim.active_digest, self.settings.by_name)
        )

    @property
    def others(self):
        return len(self.sim.members_by_name) - 1

    async def request_probes(self, request):
        replies_by_member = {}

        async def probe_member(member):
            replies_by_member[member.name] = await member.handover.follower.handle_probe_request(
                request
            )

        async with trio.open_nursery() as nursery:
            for member in self.sim.members_by_name.values():
                if member is not self and member.name not in self.sim.old:
                    nursery.start_soon(probe_member, member)
        return dict(sorted(replies_by_member.items()))

    async def hand_over(self, member):
        await trio.sleep(LEASE_TRANSFER_WAIT_S if self.changes_by_provider else 0.01)
        self.sim.handover_attempt_count += 1
        if member in self.sim.failing_successors:
            raise CommandRefused("it did not catch up")
        self.sim.leader = member
        self.sim.handovers.append((trio.current_time(), member))
        return member

    async def keep_writing(self, provider):
        """Write whatever is pending; after a failure, back off and read first."""
        sim, failure_count = self.sim, 0
        while True:
            await trio.sleep(min(0.5 * 2 ** min(failure_count, 7), 45.0) if failure_count else 0.5)
            if sim.leader != self.name or not sim.pending_failovers_by_provider[provider]:
                failure_count = 0
            elif (not failure_count or await self._read(provider)) and await self._write(provider):
                failure_count = 0
                if sim.pending_failovers_by_provider[provider]:
                    sim.failover_times_s.append(
                        trio.current_time() - sim.pending_failovers_by_provider[provider].popleft()
                    )
            else:
                failure_count += 1

    async def _call(self, provider, kind):
        try:
            await self.providers[provider].call(kind)
        except ProviderError as error:
            kind_by_error = {ProviderRefusal: "refused", OutcomeUnknown: "unknown"}
            kind = kind_by_error.get(type(error), "temporary")
            return Failure(kind, str(error), getattr(error, "retry_after_s", None))
        return None

    async def _read(self, provider):
        zone, failure = zone_of(provider), await self._call(provider, "read")
        reading = ZoneReading(zone, frozenset({f"www.{zone}"}), {}, {})
        self.handover.observe(ZoneRead(ReadOutcome(zone, failure or reading)))
        return failure is None

    async def _write(self, provider):
        start_time = trio.current_time()
        plan = SimpleNamespace(
            zone=zone_of(provider), state="applying", plan_id=(provider, start_time), keys=()
        )
        self.changes_by_provider[provider] = plan
        failure = Failure("unknown", "the write was interrupted", is_cancelled=True)
        with trio.move_on_after(self.sim.lease_lapses_after_s):
            failure = await self._call(provider, "write")
        del self.changes_by_provider[provider]
        outcome = WriteOutcome(plan, failure or WriteReceipt(), trio.current_time() - start_time)
        self.handover.observe(WriteEnded(outcome))
        return failure is None


@dataclass
class HandoverSim:
    """A simulated cluster.

    ``behaviour`` maps (member, provider, "read", "write" or "permission test") to the outcome of
    a call made now.
    ``old`` are members of a release without hand-over. With ``is_watched``, the provider is like
    BIND rather than a hosted service.
    """

    behaviour: object = lambda member, provider, kind: OK
    providers: tuple = ("",)
    is_watched: bool = True
    limits: object = None
    call_s: float = 0.01
    old: tuple = ()
    misconfigured: tuple = ()
    active_digest: str | None = None
    """The digest of the active configuration: "same", or "other" for the ``misconfigured``."""
    not_ready: tuple = ()
    unready: tuple = ()
    """Members that have failed a permission test of their own."""
    failing_successors: tuple = ()
    """Members to which a hand-over fails."""
    lease_lapses_after_s: float = float("inf")
    """When a brief lapse of the lease cancels each write that has not ended."""
    leader: str = "m1"
    handover_attempt_count: int = 0
    handovers: list = field(default_factory=list)
    """When, and to whom."""
    failover_times_s: list = field(default_factory=list)
    """Seconds from the failure of an endpoint to its write."""
    log_entries: list = field(default_factory=list)
    probe_counts: Counter = field(default_factory=Counter)
    permission_test_counts: Counter = field(default_factory=Counter)

    def start(self, nursery):
        self.pending_failovers_by_provider = {provider: deque() for provider in self.providers}
        self.members_by_name = {name: SimulatedMember(self, name) for name in ("m1", "m2", "m3")}
        for member in self.members_by_name.values():
            nursery.start_soon(member.handover.run)
            for provider in self.providers:
                nursery.start_soon(member.keep_writing, provider)

    def fail_endpoint(self):
        for queue in self.pending_failovers_by_provider.values():
            queue.append(trio.current_time())
