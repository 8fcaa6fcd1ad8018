"""Warns while this Raft member could not notify or update DNS if it became the leader.

A follower does neither, so without this test a missing script or an outdated key would show only
after the leader has failed. The other members poll the warning, and the leader sends it.

Becoming the leader proves nothing: a key may be able to write the marker but not the names. So a
leader keeps testing each provider whose last test failed. After a start or a reload, it also tests
every name once at a provider whose reads do not show a missing permission.
"""

from collections.abc import Callable, Iterable
from typing import Protocol

import trio

from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.config.config import Config
from dnslb.config.host_requirements import host_requirements
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.daemon.handover.context import HandoverContext
from dnslb.daemon.handover.provider_access import ProviderAccessTest
from dnslb.errors import CallDeferred, ProviderError
from dnslb.model.election.successor_probe_messages import RefusedWrite
from dnslb.model.names import is_within, plain_name
from dnslb.model.views.status import StatusAlert
from dnslb.net.system.systemd_credentials import RESTART_COMMAND

CHECK_INTERVAL_S = 30.0
FAILED_ROUNDS_MIN = 2
"""The number of consecutive failed rounds of a provider's tests that raises the warning."""


class DnsReadiness(Protocol):
    """This member's view of its own permission to update DNS."""

    @property
    def has_failed_test(self) -> bool:
        """Whether the latest test of any provider has failed."""

    def record_refusal(self, write: RefusedWrite, error: str) -> None:
        """Raise the warning for a write that this member may not make, until its test passes."""


class LeaderReadinessMonitor:
    """Tests what this member would need as the leader. It changes no record and sends no message.

    ``get_alerts`` returns the alerts that this member shows, which include the leader's.
    """

    def __init__(
        self,
        config: Config,
        context: HandoverContext,
        coordinator: Coordinator,
        get_alerts: Callable[[], Iterable[StatusAlert]],
    ) -> None:
        self._config = config
        self._context = context
        self._coordinator = coordinator
        self._get_alerts = get_alerts
        self._wake_event = trio.Event()
        self._access_tests: dict[str, ProviderAccessTest] = {}
        # The errors of each provider's latest consecutive failed rounds.
        self._errors: dict[str, list[str]] = {}
        # The other members that had a receiver when they last responded.
        self._peers_with_receiver: set[str] = set()

    def reconfigure(self, config: Config) -> None:
        """Start all tests again, with a reloaded configuration."""
        self._config = config
        for access_test in self._access_tests.values():
            access_test.restart()
        self._wake_event.set()

    @property
    def has_failed_test(self) -> bool:
        """See `DnsReadiness`."""
        return bool(self._errors)

    def record_refusal(self, write: RefusedWrite, error: str) -> None:
        """See `DnsReadiness`."""
        settings = self._context.settings()
        provider = settings.provider_of(write.zone).name
        zone = plain_name(write.zone)
        zone_names = (n for n in settings.names_with_templates if is_within(plain_name(n), zone))
        access_test = self._access_tests.setdefault(provider, ProviderAccessTest())
        access_test.test_first(write.names or zone_names)
        self._errors[provider] = [error] * FAILED_ROUNDS_MIN
        self._wake_event.set()

    async def run(self) -> None:
        """Keep the warning up to date, until cancelled."""
        while True:
            self._update_alert(await self._find_problems())
            with trio.move_on_after(CHECK_INTERVAL_S):
                await self._wake_event.wait()
            self._wake_event = trio.Event()
            await self._test_providers()

    async def _find_problems(self) -> list[str]:
        problems = await trio.to_thread.run_sync(self._unmet_requirements, abandon_on_cancel=True)
        notify = self._config.notify
        has_receiver = notify is not None and notify.sends_alerts
        if not has_receiver and (peers := await self._update_peers_with_receiver()):
            problems.append(f"send notifications: unlike {min(peers)}, it has no [notify] receiver")
        failures = (e for e in self._errors.values() if len(e) >= FAILED_ROUNDS_MIN)
        problems += (f"update DNS: {errors[-1]}" for errors in failures)
        return problems

    async def _update_peers_with_receiver(self) -> set[str]:
        responses = await self._coordinator.query_receivers()
        self._peers_with_receiver = {
            peer
            for peer, has_receiver in responses.items()
            if has_receiver or (has_receiver is None and peer in self._peers_with_receiver)
        }
        return self._peers_with_receiver

    def _unmet_requirements(self) -> list[str]:
        return [
            f"{requirement.purpose}: {reason}"
            for requirement in host_requirements(self._config)
            if requirement.purpose in ("send notifications", "update DNS")
            if (reason := requirement.unmet_reason())
        ]

    async def _test_providers(self) -> None:
        """Test each provider that is due; on the leader, only those that are in doubt."""
        settings = self._context.settings()
        is_leader = self._context.is_leader()
        if is_leader and not any(map(self._is_in_doubt, self._context.bundles_by_provider)):
            return
        names_by_provider: dict[str, set[str]] = {}
        for name in settings.names_with_templates:
            names_by_provider.setdefault(settings.provider_of(name).name, set()).add(name)
        self._errors = {p: e for p, e in self._errors.items() if p in names_by_provider}
        for provider, names in names_by_provider.items():
            if is_leader and not self._is_in_doubt(provider):
                continue
            bundle = self._context.bundles_by_provider.get(provider)
            access_test = self._access_tests.setdefault(provider, ProviderAccessTest())
            if bundle is None or not access_test.is_due:
                continue
            try:
                await access_test.run_round(bundle, names, names.difference(settings.by_name))
            except CallDeferred:
                continue  # The leader needs the remaining calls; a later round repeats the test.
            except ProviderError as error:
                if not self._is_provider_failure_reported():
                    errors = [*self._errors.get(provider, ()), str(error)]
                    self._errors[provider] = errors[-FAILED_ROUNDS_MIN:]
            else:
                self._errors.pop(provider, None)

    def _is_in_doubt(self, provider: str) -> bool:
        """Return whether the leader's own work does not show that it may update every name."""
        bundle = self._context.bundles_by_provider.get(provider)
        access_test = self._access_tests.get(provider)
        has_passed = access_test is not None and access_test.has_passed
        return provider in self._errors or bool(
            bundle and bundle.permits_by_name and not has_passed
        )

    def _is_provider_failure_reported(self) -> bool:
        """Return whether another alert may explain a failed test, such as a general outage."""
        handover_key = (Kind.PROVIDER_UNREACHABLE, self._context.instance_id)
        return any(
            alert.key == handover_key
            or (alert.severity == "critical" and entry_of(alert.kind).stops_failover)
            for alert in self._get_alerts()
            # A follower raises this one about its own password, and nobody sends it.
            if alert.kind != Kind.CREDENTIALS_REJECTED
        )

    def _update_alert(self, problems: list[str]) -> None:
        own_id = self._context.instance_id
        if not problems:
            self._context.alerts.clear(Kind.MEMBER_UNREADY, own_id)
            return
        text = f"as the leader, this member cannot {'. It also cannot '.join(problems)}"
        command = RESTART_COMMAND if RESTART_COMMAND in text else "dnslbctl reload"
        next_step = f"fix this on {own_id}, then run {command} there"
        self._context.alerts.put("warning", Kind.MEMBER_UNREADY, own_id, text, next_step)
