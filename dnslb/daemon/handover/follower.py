"""The follower's side of a leadership handover: probes DNS providers at the leader's request.

A former leader that handed over also keeps an alert firing until it can reach the provider again.
"""

import math
from collections.abc import Mapping

import trio

from dnslb.daemon.handover.context import HandoverContext, error_text
from dnslb.daemon.handover.leader_readiness import DnsReadiness
from dnslb.daemon.handover.permission_probe import PermissionProbe
from dnslb.daemon.handover.provider_probe import ProviderProbes
from dnslb.model.election.successor_probe_messages import (
    PROBE_REPLY_WAIT_S_MAX,
    PROVIDER_UNREACHABLE,
    ProbeReply,
    ProbeRequest,
    ProbeTarget,
)
from dnslb.model.views.status import AlertFacts
from dnslb.net.clock import mono_s, next_tick

TICK_S = 1.0
RECHECK_INTERVAL_S = 15.0
"""The interval at which a former leader probes the provider that it could not reach."""
STALL_EXPIRY_S = 600.0
"""How long a former leader assumes that its writes would still hang, which no probe can show."""
INHERIT_WINDOW_S = 30.0
"""If a member becomes leader within this many seconds of passing the old leader's probe request, it
assumes that the leadership was handed over to it.
"""


class HandoverFollower:
    """Responds to the leader's probe requests, and tracks the providers that this member cannot
    reach.
    """

    def __init__(
        self,
        probes: ProviderProbes,
        context: HandoverContext,
        permissions: PermissionProbe,
        readiness: DnsReadiness,
    ) -> None:
        self._probes = probes
        self._permissions = permissions
        self._readiness = readiness
        self._context = context
        self._probe_requested_mono = -math.inf
        self._handover_count = 0
        """The leader's count of recent hand-overs, from its last request."""
        self._unreachable_server_by_provider: Mapping[str, str] = {}
        self._unreachable: dict[str, tuple[ProbeTarget, str]] = {}
        """The providers that this member could not reach when it gave up the leadership, each with
        its probe target and error.
        """
        self._handed_over_mono = -math.inf

    async def run(self) -> int | None:
        """Run the follower's side of leadership handover until this member becomes the leader.

        If the previous leader may have handed over to this member, return how many other handovers
        happened recently. Otherwise return None.
        """
        recheck_mono = mono_s() + RECHECK_INTERVAL_S
        while not self._context.is_leader():
            await trio.sleep_until(next_tick(TICK_S))
            if is_recheck_due := mono_s() >= recheck_mono:
                recheck_mono = mono_s() + RECHECK_INTERVAL_S
            for provider, (target, _) in list(self._unreachable.items()):
                probe = self._probes.get(provider)
                since_mono = self._handed_over_mono + (STALL_EXPIRY_S if target.is_stalled else 0.0)
                if probe is None or probe.reached_mono > since_mono:
                    del self._unreachable[provider]
                    self._update_alert()
                elif is_recheck_due:
                    probe.start(target)
        requested_mono, self._probe_requested_mono = self._probe_requested_mono, -math.inf
        return self._handover_count if mono_s() - requested_mono < INHERIT_WINDOW_S else None

    def clear_alert(self) -> bool:
        """Clear the follower's alert, since a leader has its own; return whether it was firing."""
        was_firing = bool(self._unreachable)
        self._unreachable = {}
        self._update_alert()
        return was_firing

    async def handle_probe_request(self, request: ProbeRequest) -> ProbeReply:
        """Probe the DNS providers at the leader's request, and reply with the probes that
        succeeded.

        The providers that the leader cannot reach are probed first. The remaining providers are
        probed only if this member reaches one that the leader cannot.
        """
        settings = self._context.settings()
        targets = request.targets
        start_mono = mono_s()
        if request.digest != settings.digest or not self._context.is_ready():
            return ProbeReply({})
        permission_test = None
        if request.refused_write is not None:
            if not self._readiness.has_failed_test:
                permission_test = self._permissions.get_or_start(request.refused_write)
            if permission_test is None or permission_test.error is not None:
                return ProbeReply({})
        stalled_ids = {name for name, (target, _) in self._unreachable.items() if target.is_stalled}
        probes = self._probes.for_providers(
            provider
            for provider, target in targets.items()
            if target.name in settings.names_with_templates
            and settings.provider_of(target.name).name == provider
            and not (target.is_stalled and provider in stalled_ids)
        )
        healthy_providers = [provider for provider in probes if targets[provider].failing_s is None]

        def count_successes(provider: str) -> int:
            failing_s = targets[provider].failing_s
            since_mono = -math.inf if failing_s is None else start_mono - failing_s
            return probes[provider].count_successes(since_mono)

        async def probe_failing_provider(provider: str) -> None:
            probes[provider].start(targets[provider])
            await probes[provider].wait()
            if count_successes(provider):
                self._probe_requested_mono = start_mono
                self._handover_count = request.handovers
                for healthy_provider in healthy_providers:
                    probes[healthy_provider].start(targets[healthy_provider])
                for healthy_provider in healthy_providers:
                    await probes[healthy_provider].wait()

        with trio.move_on_after(PROBE_REPLY_WAIT_S_MAX):
            async with trio.open_nursery() as nursery:
                for provider in sorted(probes.keys() - healthy_providers):
                    nursery.start_soon(probe_failing_provider, provider)
            if permission_test is not None:
                await permission_test.done.wait()
        may_write = permission_test is not None and permission_test.has_passed
        return ProbeReply({provider: count_successes(provider) for provider in probes}, may_write)

    def raise_alert(
        self,
        targets: Mapping[str, ProbeTarget],
        errors: Mapping[str, str],
        servers: Mapping[str, str],
    ) -> None:
        """Raise the alert that this member gave up the leadership because it cannot reach some
        providers.

        ``errors`` has the error of each such provider. ``servers`` has, for each of them, the DNS
        server that did not respond, or "".
        """
        self._unreachable_server_by_provider = servers
        self._unreachable = {provider: (targets[provider], errors[provider]) for provider in errors}
        self._handed_over_mono = mono_s()
        self._update_alert()

    def _update_alert(self) -> None:
        alerts = self._context.alerts
        own_id = self._context.instance_id
        if not self._unreachable:
            alerts.clear(PROVIDER_UNREACHABLE, own_id)
            return
        cause = error_text({provider: error for provider, (_, error) in self._unreachable.items()})
        servers = (self._unreachable_server_by_provider[provider] for provider in self._unreachable)
        expiry = f"when {own_id} can reach the provider again"
        if any(target.is_stalled for target, _ in self._unreachable.values()):
            expiry = f"after {STALL_EXPIRY_S / 60:g} min, since only the leader can test a write"
        alerts.put(
            "warning",
            PROVIDER_UNREACHABLE,
            own_id,
            f"this member has handed over the leadership because {cause}",
            f"check the route, firewall and credentials on {own_id}; this alert clears {expiry}",
            AlertFacts(server=next(filter(None, servers), "")),
        )
