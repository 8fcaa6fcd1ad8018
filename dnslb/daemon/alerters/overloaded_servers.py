"""Pages when all servers of a name keep returning errors for some of their website checks.

That is how an overload looks if the servers reject what they cannot serve. A retry usually passes,
so an address is seldom voted down, and `dnslb.decide.health.recurrence` sees too little. Only HTTP
5xx counts, which the agent's own network cannot cause. The evidence is the built-in agent's.
"""

import math
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from dnslb.api.alert_kinds import Kind
from dnslb.api.server_names import server_labels
from dnslb.api.text import join_limited
from dnslb.decide.health.recurrence import are_several_servers
from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.recurrence import RecentChecks
from dnslb.model.views.status import AlertFacts, ControllerStatus, LoadBalancerView
from dnslb.ports import Alerts

WINDOW_S = 360.0
_ERRORS_MIN = 6
_ERROR_SHARE = 0.035
"""The limit is `_ERRORS_MIN` plus this share of the checks. A rate of 2% hardly ever reaches it."""
_ERRORS_PER_ADDRESS_MIN = 3


class ErrorCount(NamedTuple):
    """The recent website checks of one or several addresses."""

    errors: int
    """Those that got HTTP 5xx, and whose retry passed."""
    total: int


def count_errors(
    monitors: Iterable[Monitor], get_recent: Callable[[Monitor, int], RecentChecks]
) -> ErrorCount:
    recent = [get_recent(monitor, math.ceil(WINDOW_S / monitor.interval_s)) for monitor in monitors]
    return ErrorCount(sum(r.unconfirmed_errors for r in recent), sum(r.total for r in recent))


class OverloadAlerter:
    """Keeps an alert of the kind `unstable` for each name whose servers are overloaded."""

    def __init__(self, alerts: Alerts, agent: str) -> None:
        self.reported_names: set[str] = set()
        self._alerts = alerts
        self._agent = agent

    def update(self, status: ControllerStatus, count_by_address: Mapping[str, ErrorCount]) -> None:
        names = set()
        views = status.loadbalancers.values() if len(count_by_address) > 1 else ()
        for view in views:
            if view.repeated_outages:
                continue  # The controller raises the same alert.
            if addresses := self._overloaded_addresses(view, count_by_address):
                self._raise_alert(view, addresses, _sum_counts(addresses, count_by_address))
                names.add(view.name)
        for name in sorted(self.reported_names - names):
            self._alerts.clear(Kind.UNSTABLE, name)
        self.reported_names = names

    def _overloaded_addresses(
        self, view: LoadBalancerView, count_by_address: Mapping[str, ErrorCount]
    ) -> tuple[str, ...]:
        """Return a name's addresses with errors, unless there are too few or DNS has another.

        The limits are halved while the name is reported, so that its alert does not flap.
        """
        scale = 0.5 if view.name in self.reported_names else 1.0
        in_service = {e.endpoint.address for e in view.endpoints if e.override is None}
        addresses = {
            address
            for address in in_service.intersection(count_by_address)
            if count_by_address[address].errors >= scale * _ERRORS_PER_ADDRESS_MIN
        }
        if not are_several_servers(addresses) or not addresses.issuperset(view.published or ()):
            return ()
        count = _sum_counts(addresses, count_by_address)
        is_overloaded = count.errors >= scale * (_ERRORS_MIN + _ERROR_SHARE * count.total)
        return tuple(sorted(addresses)) if is_overloaded else ()

    def _raise_alert(
        self, view: LoadBalancerView, addresses: tuple[str, ...], count: ErrorCount
    ) -> None:
        servers = join_limited(server_labels(addresses, view.server_by_address), 3)
        text = (
            f"all servers of {view.name} return errors for some requests: "
            f"{count.errors} of the last {count.total} website checks of {servers} by agent "
            f"{self._agent} got HTTP 5xx, and passed when retried. Overload is a likely cause"
        )
        next_step = (
            "check the servers' load and logs, and add capacity or reduce the load; the alert ends "
            "when fewer than half as many checks fail"
        )
        facts = AlertFacts(name=view.name, affected_names=(view.name,))
        self._alerts.put(view.cap("critical"), Kind.UNSTABLE, view.name, text, next_step, facts)


def _sum_counts(addresses: Iterable[str], count_by_address: Mapping[str, ErrorCount]) -> ErrorCount:
    counts = [count_by_address[address] for address in addresses]
    return ErrorCount(sum(count.errors for count in counts), sum(count.total for count in counts))
