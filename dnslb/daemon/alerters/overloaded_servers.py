"""Pages when all servers of a name keep returning errors for some of their website checks.

That is how an overload looks if the servers reject what they cannot serve. A retry usually passes,
so an address is seldom voted down, and `dnslb.decide.health.recurrence` sees too little. Only HTTP
5xx counts, which packet loss cannot cause.

The evidence is the built-in agent's. An instance without one needs a majority of the agents that
can count, because a proxy or a rate limit may return 5xx to one agent alone.

Agents that report in the Go programs' format cannot count.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from dnslb.api.alert_kinds import Kind
from dnslb.api.server_names import server_labels
from dnslb.api.text import join_limited
from dnslb.daemon.alerters.reported_errors import CountsByAgent
from dnslb.decide.health.recurrence import are_several_servers
from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.status import AlertFacts, ControllerStatus, LoadBalancerView
from dnslb.model.votes.server_errors import ErrorCount
from dnslb.ports import Alerts

_ERRORS_MIN = 6
_ERROR_SHARE = 0.035
"""The limit is `_ERRORS_MIN` plus this share of the checks. A rate of 2% hardly ever reaches it."""
_ERRORS_PER_ADDRESS_MIN = 3


class OverloadAlerter:
    """Keeps an alert of the kind `unstable` for each name whose servers are overloaded."""

    def __init__(self, alerts: Alerts) -> None:
        self.reported_names: set[str] = set()
        self._alerts = alerts

    def update(self, status: ControllerStatus, counts_by_agent: CountsByAgent) -> None:
        """Judge all names. ``counts_by_agent`` has every agent whose evidence counts."""
        names = set()
        majority = len(counts_by_agent) // 2 + 1
        suspects = {
            agent: count_by_address
            for agent, counts in counts_by_agent.items()
            if len(count_by_address := _count_by_address(counts)) > 1
        }
        views = status.loadbalancers.values() if len(suspects) >= majority else ()
        for view in views:
            if view.repeated_outages:
                continue  # The controller raises the same alert.
            addresses_by_agent = {
                agent: addresses
                for agent, count_by_address in suspects.items()
                if (addresses := self._overloaded_addresses(view, count_by_address))
            }
            if len(addresses_by_agent) >= majority:
                agent, addresses = min(addresses_by_agent.items())
                self._raise_alert(view, agent, addresses, _sum_counts(addresses, suspects[agent]))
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
        self, view: LoadBalancerView, agent: str, addresses: tuple[str, ...], count: ErrorCount
    ) -> None:
        servers = join_limited(server_labels(addresses, view.server_by_address), 3)
        text = (
            f"all servers of {view.name} return errors for some requests: "
            f"{count.errors} of the last {count.total} website checks of {servers} by agent "
            f"{agent} got HTTP 5xx, and passed when retried. Overload is a likely cause"
        )
        next_step = (
            "check the servers' load and logs, and add capacity or reduce the load; the alert ends "
            "when fewer than half as many checks fail"
        )
        facts = AlertFacts(name=view.name, affected_names=(view.name,))
        self._alerts.put(view.cap("critical"), Kind.UNSTABLE, view.name, text, next_step, facts)


def _count_by_address(counts: Mapping[Monitor, ErrorCount]) -> dict[str, ErrorCount]:
    """Return the count of each address, which is that of its port with the most errors."""
    errors_by_port = Counter[tuple[str, int, str]]()
    count_by_address: dict[str, ErrorCount] = {}
    for monitor, count in counts.items():
        port = monitor.host, monitor.port, monitor.protocol
        errors_by_port[port] += count.errors
        port_count = ErrorCount(errors_by_port[port], count.total)
        known_count = count_by_address.get(monitor.host, port_count)
        count_by_address[monitor.host] = max(port_count, known_count)
    return count_by_address


def _sum_counts(addresses: Iterable[str], count_by_address: Mapping[str, ErrorCount]) -> ErrorCount:
    counts = [count_by_address[address] for address in addresses]
    return ErrorCount(sum(count.errors for count in counts), sum(count.total for count in counts))
