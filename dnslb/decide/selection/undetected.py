"""Lets the addresses of a name follow their servers until its check is detected (`checks.md` 4.14).

With many names on a server, detection takes minutes, which is too long to wait for a failover.
Meanwhile, the checks of the server's other websites and of its ports stand in for the name's own:

- An address is *presumed to work* if most websites pass on its server, and its own results do not
  contradict that. It may then replace a failed address (`pending_pages.py`).
- An address is *down* if it fails for clients over every protocol, and another of its family is
  presumed to work. A check follows its port if that is down. An http check without a result also
  follows the https check while the agents presume the server's websites down.

An address that has left DNS with its server also returns with it, unless `up-after` or manual
failback is set.
"""

from collections.abc import Collection, Mapping, Sequence

from dnslb.decide.health.addresses import NO_ADDRESSES, BalancerHealth
from dnslb.decide.health.failure_clocks import may_be_accepted
from dnslb.decide.health.port_health import HostPort
from dnslb.decide.health.votes import VoteTally
from dnslb.model.balancers.auto_checks.rates import is_infrequent_page_check
from dnslb.model.balancers.auto_checks.results import detection_result
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer, rtype_of
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_by
from dnslb.model.votes.health import DOWN, UP


def find_presumed_working(
    lb: LoadBalancer, tally: VoteTally, serving_ports: Collection[HostPort]
) -> frozenset[str]:
    """Return the addresses that are presumed to work; none once the name's check is detected."""
    if not (serving_ports and lb.auto_checks.is_detecting):
        return NO_ADDRESSES
    index_of = tally.details.monitors.index_of
    supported, contradicted = set(), set()
    for endpoint in lb.endpoints:
        monitor, index = endpoint.monitor, index_of[endpoint.monitor]
        if endpoint not in lb.auto_checks.checks:
            if tally.states[index] != UP:
                contradicted.add(endpoint.address)
        elif (monitor.host, monitor.port) in serving_ports:
            is_disputed = tally.downs[index] and tally.states[index] not in (UP, DOWN)
            if is_disputed or not may_be_accepted(endpoint, index, tally):
                contradicted.add(endpoint.address)
            elif is_infrequent_page_check(monitor):
                supported.add(endpoint.address)
    return frozenset(supported - contradicted) or NO_ADDRESSES


def find_failures(
    health: BalancerHealth, tally: VoteTally, presumed_ports: Collection[HostPort]
) -> Mapping[EndpointSpec, int]:
    """Return the detection checks of the addresses that are down.

    Each comes with the index of the monitor that shows its failure.
    """
    working_rtypes = set(map(rtype_of, health.presumed_working))
    if not working_rtypes:
        return {}
    if health.spared_addresses or health.lb.policy.failback == "manual":
        presumed_ports = ()
    tally = health.counted_votes(tally)
    auto_checks = health.lb.auto_checks
    index_of = tally.details.monitors.index_of
    failures: dict[EndpointSpec, int] = {}
    for address, checks in group_by(auto_checks.checks, lambda check: check.address).items():
        if address in health.presumed_working or rtype_of(address) not in working_rtypes:
            continue
        ports = [e.monitor for e in auto_checks.detection_only if e.address == address]
        https = next(check.monitor for check in checks if check.monitor.protocol == "https")
        substitute = https if (https.host, https.port) in presumed_ports else None
        indexes = {
            check: index_of[_followed_monitor(check.monitor, ports, substitute, tally)]
            for check in checks
        }
        if all(_fails_for_clients(check, index, tally) for check, index in indexes.items()):
            failures |= _with_telling_failure(indexes, tally)
    return failures


def _with_telling_failure(
    indexes: Mapping[EndpointSpec, int], tally: VoteTally
) -> dict[EndpointSpec, int]:
    """Let another failure replace a refused connection, since the server may not use that port."""
    refused = {
        index
        for index in indexes.values()
        if (reason := tally.details.down_reason(index)) and reason.kind == "refused"
    }
    other = next((index for index in indexes.values() if index not in refused), None)
    return {c: i if other is None or i not in refused else other for c, i in indexes.items()}


def _followed_monitor(
    monitor: Monitor, ports: Sequence[Monitor], substitute: Monitor | None, tally: VoteTally
) -> Monitor:
    """Return the monitor whose state applies to a detection check.

    ``substitute`` applies if the check has no result, and its port is not down.
    """
    index_of = tally.details.monitors.index_of
    index = index_of[monitor]
    if tally.states[index] == DOWN:
        return monitor
    for port in ports:
        if port.port == monitor.port and tally.states[index_of[port]] == DOWN:
            return port
    is_unchecked = tally.awaits_first_results(index) and not tally.ups[index]
    return substitute if substitute is not None and is_unchecked else monitor


def _fails_for_clients(check: EndpointSpec, index: int, tally: VoteTally) -> bool:
    if tally.states[index] != DOWN:
        return False
    reason = tally.details.down_reason(index)
    return reason is not None and detection_result(check, reason).fails_for_clients
