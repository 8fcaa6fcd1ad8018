"""Hands the leadership over when the leader cannot reach a DNS provider that another member can.

A failed call or a write that hangs makes the leader probe that provider; BIND and zone files are
cheap enough to be probed all the time. While a probe fails, the leader probes in rounds, and asks
the other members to do the same. `HandoverPolicy` decides from the results.

Leader and members use the same probe, a read. A provider that passes probes but leaves real calls
unanswered counts as unreachable (`UnansweredCallTracker`). One that refuses only writes is left to
`RefusedWriteHandover`.
"""

from collections.abc import Mapping
from dataclasses import replace
from random import Random

import trio

from dnslb.daemon.handover.active_config import ActiveConfigHandover
from dnslb.daemon.handover.context import HandoverContext, error_text
from dnslb.daemon.handover.follower import TICK_S, HandoverFollower
from dnslb.daemon.handover.leader_readiness import DnsReadiness
from dnslb.daemon.handover.permission_probe import PermissionProbe
from dnslb.daemon.handover.provider_probe import ProviderProbe, ProviderProbes
from dnslb.daemon.handover.refused_writes import RefusedWriteHandover
from dnslb.daemon.handover.unanswered_calls import UnansweredCallTracker
from dnslb.decide.events_and_actions import (
    Event,
    MarkerClaimEnded,
    MarkerRead,
    WriteEnded,
    ZoneLookupEnded,
    ZoneRead,
)
from dnslb.election.interfaces import SuccessorCandidates
from dnslb.election.provider_outage_handover import HandoverPolicy
from dnslb.model.dns.records import Failure, WriteReceipt, ZoneReading
from dnslb.model.election.successor_probe_messages import (
    PROBE_TIMEOUT_S,
    ProbeReply,
    ProbeRequest,
    ProbeTarget,
)
from dnslb.net.clock import mono_s

PROBE_INTERVAL_S = 2.0
"""The shortest time between a response of a provider and the next probe."""
HANG_S = 2.0
"""A write counts as hung once it has taken this long and twice as long as the previous one."""
SLOW_FAILURE_S = 5.0
"""A write that fails after this long may have timed out, however long the previous one took."""
OUTAGE_MEMORY_S = 20.0
"""How long a provider's outage still counts towards a handover after the lease was lost."""
FAST_ROUNDS = 6
ROUND_PAUSE_S = 5.0
"""After `FAST_ROUNDS` probe rounds in one outage, further rounds are `ROUND_PAUSE_S` apart."""


class HandoverManager:
    """Moves the leadership to another member when the leader cannot reach a DNS provider.

    It runs the leader's side of that protocol while this member has the lease, and the follower's
    side otherwise.
    """

    def __init__(
        self, successors: SuccessorCandidates, context: HandoverContext, readiness: DnsReadiness
    ) -> None:
        self._successors = successors
        self._context = context
        self._policy = HandoverPolicy()
        self._probes = ProviderProbes(context.bundles_by_provider, lambda: successors.others + 1)
        permissions = PermissionProbe(self._probes, context)
        self.follower = HandoverFollower(self._probes, context, permissions, readiness)
        self._refused_writes = RefusedWriteHandover(
            successors, context, self._policy, permissions, readiness
        )
        self._config_handover = ActiveConfigHandover(successors, context)
        self._targets: dict[str, ProbeTarget] = {}
        """The probe target for each provider: a load balancer whose zone was read successfully."""
        self._unresponsive_providers: set[str] = set()
        """Providers that have not responded since a call to them failed."""
        self._unanswered_calls = UnansweredCallTracker()
        self._write_s: dict[str, float] = {}
        """The duration of the last successful write to each provider."""
        self._write_starts: dict[str | None, float] = {}
        """For each plan that is being written, when the write was first noticed.

        Used to detect hung writes.
        """
        self._replies: Mapping[str, ProbeReply] = {}
        """Each member's reply in the last probe round."""

    async def run(self) -> None:
        """Alternate between the follower and leader roles until cancelled."""
        async with trio.open_nursery() as nursery:
            self._probes.nursery = nursery
            try:
                while True:
                    lost_mono = mono_s()
                    inherited_handover_count = await self.follower.run()
                    had_provider_outage = self.follower.clear_alert()
                    if had_provider_outage or mono_s() - lost_mono > OUTAGE_MEMORY_S:
                        self._policy.outages.clear()
                    if inherited_handover_count is not None:
                        self._policy.record_handover(inherited_handover_count, mono_s())
                    elif had_provider_outage:
                        # An election or an operator undid our handover; that is not flapping.
                        self._policy.end_backoff()
                    await self._run_as_leader()
                    self._refused_writes.forget()
            finally:
                # Cancel the nursery, so that a task that is still answering a probe request cannot
                # start more probes.
                nursery.cancel_scope.cancel()

    def observe(self, event: Event) -> None:
        """Update provider reachability from the result of a call that the controller requested."""
        self._record_response(event)
        self._refused_writes.observe(event)
        match event:
            case ZoneRead(outcome):
                self._record_result(outcome.zone, outcome.result)
            case WriteEnded(outcome):
                provider = self._record_result(outcome.plan.zone, outcome.result)
                if isinstance(outcome.result, WriteReceipt):
                    self._write_s[provider] = outcome.took_s
            case (
                ZoneLookupEnded(name, Failure() as failure)
                | MarkerClaimEnded(name, _, Failure() as failure)
                | MarkerRead(name, _, Failure() as failure)
            ):
                self._record_result(name, failure)
            case _:
                pass

    def _record_response(self, event: Event) -> None:
        """Record whether the provider responded to a read or a write, even if with a refusal."""
        result: object
        match event:
            case ZoneRead(outcome):
                zone = outcome.zone
                result = outcome.result
                took_s = 0.0
            case WriteEnded(outcome):
                zone = outcome.plan.zone
                result = outcome.result
                took_s = outcome.took_s
            case MarkerClaimEnded():
                zone = event.zone
                result = event.failure
                took_s = event.took_s
            case _:
                return
        provider = self._context.settings().provider_of(zone).name
        # Before the first successful write, the provider may just be slow.
        is_hung = self._is_hung(provider, took_s, default_write_s=HANG_S)
        if isinstance(result, Failure) and result.is_cancelled:
            # If the lease lapses often, a write that hangs never reaches its timeout. A claim may
            # only have waited for a rate limit.
            if not (is_hung and isinstance(event, WriteEnded)):
                return
            result = replace(result, sentence="no response to a write before the lease lapsed")
        is_write = not isinstance(event, ZoneRead)
        # Some refusals also have an unknown outcome, but they take no longer than usual.
        may_hang = is_hung or took_s >= SLOW_FAILURE_S
        if not isinstance(result, Failure) or result.kind == "refused":
            self._unanswered_calls.end_streak(provider, only_reads=not is_write)
        elif result.silent_server or (may_hang and result.kind == "unknown"):
            self._unanswered_calls.record(provider, result, mono_s(), is_write=is_write)

    def _is_hung(self, provider: str, write_s: float, default_write_s: float = 0.0) -> bool:
        return write_s >= max(HANG_S, 2 * self._write_s.get(provider, default_write_s))

    def _record_result(self, name: str, result: ZoneReading | WriteReceipt | Failure) -> str:
        provider = self._context.settings().provider_of(name).name
        if isinstance(result, Failure) and result.kind == "gated":
            return provider
        probe = self._probes.get(provider)
        if isinstance(result, ZoneReading) and result.names:
            self._targets[provider] = ProbeTarget(next(iter(result.names)), calls=result.calls)
        retry_after_s = result.retry_after_s if isinstance(result, Failure) else 0.0
        if retry_after_s is None:
            self._unresponsive_providers.add(provider)
        elif probe is not None:
            probe.record_response(retry_after_s)
            self._unresponsive_providers.discard(provider)
        return provider

    async def _run_as_leader(self) -> None:
        self._replies = {}
        while self._context.is_leader():
            if not self._successors.others:
                self._policy.outages.clear()
            elif providers := self._due_providers():
                await self._run_probe_round(providers)
            await self._config_handover.step(self._policy.outages, self._targets)
            if self._successors.others and self._context.is_leader():
                await self._refused_writes.step(self._choose_probe_targets)
            await trio.sleep(self._round_pause_s())

    def _round_pause_s(self) -> float:
        outages = self._policy.outages
        if not outages:
            return TICK_S
        successes_needed = self._policy.successes_needed(mono_s())
        has_partial_successes = any(
            0 < reply.successes.get(provider, 0) < successes_needed
            for reply in self._replies.values()
            for provider in outages
        )
        has_recent_outage = any(outage.rounds < FAST_ROUNDS for outage in outages.values())
        return 0.0 if has_recent_outage or has_partial_successes else ROUND_PAUSE_S

    def _due_providers(self) -> set[str]:
        """Return the providers to probe in this round."""
        now = mono_s()
        settings = self._context.settings()
        zone_by_plan = {c.plan_id: c.zone for c in self._context.changes() if c.state == "applying"}
        self._write_starts = {plan: self._write_starts.get(plan, now) for plan in zone_by_plan}
        hung_providers = {
            provider
            for plan, zone in zone_by_plan.items()
            for provider in (settings.provider_of(zone).name,)
            if self._is_hung(provider, now - self._write_starts[plan])
        }
        due_providers = {*self._policy.outages, *self._unanswered_calls.stalled_providers(now)}
        for provider, bundle in self._context.bundles_by_provider.items():
            probe = self._probes.get(provider)
            is_probe_due = probe is not None and now - probe.reached_mono >= PROBE_INTERVAL_S
            if is_probe_due and (
                bundle.is_watched or provider in self._unresponsive_providers | hung_providers
            ):
                due_providers.add(provider)
        return due_providers

    async def _run_probe_round(self, providers: set[str]) -> None:
        """Probe each of ``providers`` once.

        If this leader cannot reach a provider, also ask the other members to probe, and hand the
        leadership over to a member that qualifies.
        """
        policy = self._policy
        start_mono = mono_s()
        stalls_by_provider = self._unanswered_calls.stalled_providers(start_mono)
        targets = {
            provider: replace(target, is_stalled=provider in stalls_by_provider)
            for provider, target in self._choose_probe_targets().items()
        }
        for provider in policy.outages.keys() - targets.keys():
            del policy.outages[provider]
        probes_by_provider = self._probes.for_providers(sorted(providers & targets.keys()))
        for provider, probe in probes_by_provider.items():
            # If another member reaches the provider, probe again even while our last probe hangs:
            # the provider may have recovered for everyone.
            is_reached = any(reply.successes.get(provider) for reply in self._replies.values())
            probe.start(targets[provider], allow_overlap=is_reached)
        self._replies = {}
        async with trio.open_nursery() as nursery:
            if policy.outages and not policy.is_backing_off(start_mono):
                nursery.start_soon(self._request_member_probes, targets)
            with trio.move_on_at(start_mono + PROBE_TIMEOUT_S):
                for probe in probes_by_provider.values():
                    await probe.wait()
                if policy.outages or any(probe.error for probe in probes_by_provider.values()):
                    await trio.sleep_forever()
        for provider, probe in probes_by_provider.items():
            self._record_round(provider, probe, targets[provider], start_mono)
        probes = self._probes.for_providers(targets)
        has_limits_by_provider = {name: probe.has_rate_limits for name, probe in probes.items()}
        successor = policy.choose_successor(has_limits_by_provider, self._replies, mono_s())
        if successor is not None and self._context.is_leader():
            await self._hand_over(successor, targets)

    def _record_round(
        self, provider: str, probe: ProviderProbe, target: ProbeTarget, start_mono: float
    ) -> None:
        policy = self._policy
        outage = policy.outages.get(provider)
        is_reached = probe.reached_mono >= (start_mono if outage is None else outage.since_mono)
        has_failed = bool(probe.error) or (probe.is_running and not is_reached)
        if has_failed:
            # Calls that time out during a full outage say nothing about the time after it.
            self._unanswered_calls.end_streak(provider)
        if provider in self._unanswered_calls.stalled_providers(mono_s()):
            policy.record_failure(provider, start_mono)
        elif is_reached:
            policy.record_success(provider, mono_s())
            self._unresponsive_providers.discard(provider)
            if probe.count_successes(start_mono):
                self._targets[provider] = replace(target, is_stalled=False)
        elif provider in self._context.bundles_by_provider and has_failed:
            if not policy.outages:
                # When the first provider becomes unreachable, probe all the others too. One fault
                # often cuts off several providers, and dnslb would not notice that for a provider
                # that it is not using.
                self._unresponsive_providers.update(self._context.bundles_by_provider)
            policy.record_failure(provider, start_mono)

    async def _request_member_probes(self, targets: Mapping[str, ProbeTarget]) -> None:
        now = mono_s()
        outages_by_provider = self._policy.outages
        failing_targets_by_provider = {
            provider: replace(targets[provider], failing_s=now - outage.since_mono)
            for provider, outage in outages_by_provider.items()
        }
        digest = self._context.settings().digest
        handover_count = self._policy.handover_count(now)
        request = ProbeRequest(digest, {**targets, **failing_targets_by_provider}, handover_count)
        self._replies = await self._successors.request_probes(request)

    async def _hand_over(self, member: str, targets: Mapping[str, ProbeTarget]) -> None:
        probes = self._probes.for_providers(sorted(self._policy.failed_providers(mono_s())))
        errors = {provider: probe.error or "no response" for provider, probe in probes.items()}
        servers = {provider: probe.unreachable_server for provider, probe in probes.items()}
        for provider, failure in self._unanswered_calls.stalled_providers(mono_s()).items():
            if provider in probes:
                errors[provider] = failure.sentence
                servers[provider] = failure.silent_server
        self._policy.record_attempt(member, mono_s())
        if await self._context.try_hand_over(self._successors, member, error_text(errors)):
            self.follower.raise_alert(targets, errors, servers)

    def _choose_probe_targets(self) -> dict[str, ProbeTarget]:
        return {
            provider: target
            for provider in self._context.bundles_by_provider
            if (target := self._choose_probe_target(provider)) is not None
        }

    def _choose_probe_target(self, provider: str) -> ProbeTarget | None:
        """Return the load balancer to probe the provider with, or None if none uses the provider.

        During a long outage the choice is rotated, in case only that load balancer's zone is
        broken.
        """
        settings = self._context.settings()
        outage = self._policy.outages.get(provider)
        last_target = self._targets.get(provider)
        tries = 0 if outage is None else outage.rounds
        configured_names = settings.names_with_templates
        if last_target is not None and tries < FAST_ROUNDS and last_target.name in configured_names:
            return last_target
        names = [name for name in configured_names if settings.provider_of(name).name == provider]
        if not names:
            return None
        name = Random(tries // FAST_ROUNDS).choice(names)
        return ProbeTarget(name, calls=1 if last_target is None else last_target.calls)
