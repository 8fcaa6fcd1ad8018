"""Raises one warning per server that keeps failing some of its checks, or keeps going down.

The evidence is the built-in agent's counts of its checks, and the controller's counts of the votes.
Every member judges by itself, so a new leader continues the warning.

Only regular checks count, and not their retries. A reboot counts as one failure. If a check hangs
and the server responds to the overlapping second one, the first does not count as failed. Neither
do the failures of a name in maintenance, now or afterwards.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.api.server_names import (
    group_by_server,
    server_labels,
    server_of,
)
from dnslb.api.text import join_limited
from dnslb.daemon.alerters.overloaded_servers import OverloadAlerter
from dnslb.daemon.alerters.reported_errors import ReportedErrors
from dnslb.decide.selection.overrides import find_override
from dnslb.decide.status.explanations import format_time
from dnslb.incidents.check_error_rates import ErrorRate, high_error_rates
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.checks.monitor import Monitor
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.error_counts import count_errors
from dnslb.model.views.recurrence import RecentChecks, RepeatedFailures
from dnslb.model.views.status import AlertFacts, ControllerStatus, LoadBalancerView, worst_severity
from dnslb.model.votes.server_errors import ErrorCount
from dnslb.ports import Alerts

UPDATE_INTERVAL_S = 5.0
SERVERS_MAX = 20
"""Limits the messages when an agent's own network makes every server look unstable."""


class CheckHistories(Protocol):
    """The built-in agent's recent results."""

    def intermittent_monitors(self) -> list[Monitor]: ...

    def recent_checks(self, monitor: Monitor, count: int) -> RecentChecks: ...

    def forget_checks(self, monitor: Monitor) -> None: ...


class _Use(NamedTuple):
    """An endpoint without an override."""

    name: str
    address: str


@dataclass(slots=True)
class _Evidence:
    """The evidence that one server is unstable."""

    names: set[str] = field(default_factory=set)
    error_rates: list[ErrorRate] = field(default_factory=list)
    failures: list[RepeatedFailures] = field(default_factory=list)


class UnstableServerAlerter:
    """Keeps the warnings of the kind `unstable` up to date.

    ``agent`` is the built-in agent. While it does not run, ``reported_errors`` shows an overload.
    """

    def __init__(self, alerts: Alerts, agent: str, reported_errors: ReportedErrors) -> None:
        self._reported_errors = reported_errors
        self._alerts = alerts
        self._agent = agent
        self._reported: Collection[str] = ()
        self._planned_names: set[str] = set()
        """The names that were in maintenance at the last update."""
        self._overloads = OverloadAlerter(alerts)

    def update(
        self, status: ControllerStatus, settings: Settings, histories: CheckHistories | None
    ) -> Iterator[None]:
        """Judge the servers, and yield often. Call this every `UPDATE_INTERVAL_S`."""
        by_server: dict[str, _Evidence] = defaultdict(_Evidence)
        for view in status.loadbalancers.values():
            if view.maintenance:
                continue
            for failures in view.repeated_failures:
                by_server[failures.address].names.add(view.name)
                by_server[failures.address].failures.append(failures)
        if histories is None:
            counts_by_agent = self._reported_errors.by_agent(
                settings, is_planned=lambda monitor: _is_planned(monitor, status, settings)
            )
        else:
            own_counts: dict[Monitor, ErrorCount] = {}
            self._forget_planned_failures(status, settings, histories)
            for monitors in settings.monitors.on_ports_of(histories.intermittent_monitors()):
                for use, rate in self._judge_port(monitors, status, settings, histories):
                    by_server[use.address].names.add(use.name)
                    by_server[use.address].error_rates.append(rate)
                own_counts |= count_errors(monitors, histories.recent_checks)
                yield
            counts_by_agent = {self._agent: own_counts}
        self._overloads.update(status, counts_by_agent)
        servers = sorted(by_server, key=lambda a: (a not in self._reported, a))[:SERVERS_MAX]
        for address in set(self._reported).difference(servers):
            self._alerts.clear(Kind.UNSTABLE, address)
        self._reported = servers
        for server, addresses in group_by_server(servers, settings.server_by_address).items():
            self._raise_alerts(server, {a: by_server[a] for a in addresses}, status, settings)

    def _forget_planned_failures(
        self, status: ControllerStatus, settings: Settings, histories: CheckHistories
    ) -> None:
        """Discard the history of the checks whose names have all been in maintenance just now."""
        current_names = {view.name for view in status.loadbalancers.values() if view.maintenance}
        names = self._planned_names | current_names
        self._planned_names = current_names
        if not names:
            return
        for monitor in histories.intermittent_monitors():
            if all(lb.name in names for lb in settings.loadbalancers_by_monitor.get(monitor, ())):
                histories.forget_checks(monitor)

    def _judge_port(
        self,
        monitors: list[Monitor],
        status: ControllerStatus,
        settings: Settings,
        histories: CheckHistories,
    ) -> Iterator[tuple[_Use, ErrorRate]]:
        """Yield the endpoints whose checks fail too often, if they are or were in DNS."""
        if not high_error_rates(monitors, histories.recent_checks, is_reported=True):
            return  # Occasional errors are common, and finding the endpoints costs more.
        uses_by_monitor = {monitor: [*_uses(monitor, status, settings)] for monitor in monitors}
        for monitor, uses in uses_by_monitor.items():
            if not uses:  # A server that returns from maintenance starts afresh.
                histories.forget_checks(monitor)
        addresses = {use.address for uses in uses_by_monitor.values() for use in uses}
        is_reported = not addresses.isdisjoint(self._reported)
        for rate in high_error_rates(monitors, histories.recent_checks, is_reported=is_reported):
            for use in (use for monitor in rate.monitors for use in uses_by_monitor[monitor]):
                view = status.loadbalancers[use.name]
                # An address that has flapped may be out of DNS for just this reason.
                is_in_use = use.address in (*(view.published or ()), *dict(view.flapping))
                if is_in_use or use.address in self._reported:
                    yield use, rate

    def _raise_alerts(
        self,
        server: str,
        by_address: Mapping[str, _Evidence],
        status: ControllerStatus,
        settings: Settings,
    ) -> None:
        """Give each unstable address of a server the same alert, which views then show once."""
        evidence = _Evidence()
        for part in by_address.values():
            evidence.names |= part.names
            evidence.error_rates += part.error_rates
            evidence.failures += part.failures
        names = sorted(evidence.names)
        (label,) = server_labels(by_address, settings.server_by_address)
        counts = ", and ".join(self._describe_counts(evidence, settings))
        text = f"{label} is unstable in {join_limited(names, 3)}: {counts}"
        next_step = (
            "check the server's load and logs; if the other servers can carry its traffic, run "
            f"dnslbctl drain {server.removesuffix('.')} --reason unstable"
        )
        if any(_has_other_flapped(status.loadbalancers[name], by_address) for name in names):
            next_step = "check the load and logs of all servers, because another has failed too"
        # The page for a name's repeated outages covers the warnings about its servers.
        paged_names = [name for name in names if status.loadbalancers[name].repeated_outages]
        paged_names += sorted(self._overloads.reported_names.intersection(names))
        facts = AlertFacts(
            name=names[0],
            affected_names=tuple(names),
            causes=tuple(AlertKey(Kind.UNSTABLE, name) for name in paged_names),
        )
        severity = worst_severity(status.loadbalancers[name].cap("warning") for name in names)
        for address in by_address:
            self._alerts.put(severity, Kind.UNSTABLE, address, text, next_step, facts)

    def _describe_counts(self, evidence: _Evidence, settings: Settings) -> Iterator[str]:
        if evidence.error_rates:
            rate = max(evidence.error_rates, key=lambda rate: rate.failed)
            yield (
                f"{rate.failed} of the last {rate.total} {rate.monitors[0].protocol} checks by "
                f"agent {self._agent} failed"
            )
        if evidence.failures:
            failures = max(evidence.failures, key=lambda failures: failures.failure_count)
            agents = settings.agents
            voter = f"agent {agents[0]}" if len(agents) == 1 else "a majority of the agents"
            yield (
                f"{voter} has voted it down {failures.failure_count} times since "
                f"{format_time(failures.since_wall)}"
            )


def _has_other_flapped(view: LoadBalancerView, addresses: Collection[str]) -> bool:
    """Return whether another server than that of ``addresses`` has failed repeatedly in a name.

    A drain could then overload the rest. An address of the other family may be the same machine.
    """
    servers = group_by_server(addresses, view.server_by_address)
    rtypes = set(map(rtype_of, addresses))
    flapped = (*dict(view.flapping), *(failures.address for failures in view.repeated_failures))
    return any(
        rtype_of(address) in rtypes and server_of(address, view.server_by_address) not in servers
        for address in flapped
    )


def _is_planned(monitor: Monitor, status: ControllerStatus, settings: Settings) -> bool:
    return status.has_all_names and not any(_uses(monitor, status, settings))


def _uses(monitor: Monitor, status: ControllerStatus, settings: Settings) -> Iterator[_Use]:
    """Yield a check's endpoints, except those that are overridden, cordoned or in maintenance."""
    for lb in settings.loadbalancers_by_monitor.get(monitor, ()):
        if lb.name not in status.loadbalancers or status.loadbalancers[lb.name].maintenance:
            continue
        for endpoint in lb.endpoints:
            if endpoint.monitor != monitor or endpoint.address in dict(lb.cordoned):
                continue
            if find_override(status.operator, lb.name, endpoint) is None:
                yield _Use(lb.name, endpoint.address)
