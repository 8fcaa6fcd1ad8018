"""Selects the IPv4 checks that must run now, because a name may be about to lose its AAAA record.

That record is deleted once IPv4 has been up for `LAST_IPV6_WAIT_S` without IPv6. With a longer
check interval, an old IPv4 result would make a failure of both families look like that.

The agents repeat the IPv4 checks of a shared server's page that is down on all IPv6 addresses.
That is not enough, because they know neither priorities nor drains.

The daemon therefore has them check a priority's IPv4 addresses as soon as its last undrained IPv6
address begins to fail. That request does not reach agents that report through etcd.
"""

from collections.abc import Iterable, Iterator

from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.decide.selection.overrides import find_override
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer, rtype_of
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_by
from dnslb.model.operator_commands import OperatorState
from dnslb.model.state.decision_settings import Settings
from dnslb.model.votes.health import UP, Report


def ipv4_rechecks(
    failing_checks: Iterable[Monitor], report: Report, settings: Settings, operator: OperatorState
) -> list[Monitor]:
    """Return the IPv4 checks of the priorities whose last IPv6 address has just begun to fail.

    While another IPv6 address passes, extra checks would only add load to the remaining servers.
    """
    rare_checks = {check for check in failing_checks if _has_long_interval(check)}
    if not rare_checks:
        return []  # The first use of the index below would delay a failover.
    by_monitor = settings.loadbalancers_by_monitor
    lbs = {lb.name: lb for check in rare_checks for lb in by_monitor.get(check, ())}
    rechecks: list[Monitor] = []
    for lb in lbs.values():
        for endpoints in group_by(_in_service(lb, operator), lambda e: e.priority).values():
            ipv6 = [e for e in endpoints if rtype_of(e.address) == "AAAA"]
            if any(e.monitor in rare_checks for e in ipv6) and _have_all_failed(ipv6, report):
                rechecks += (e.monitor for e in endpoints if rtype_of(e.address) == "A")
    return list(dict.fromkeys(filter(_has_long_interval, rechecks)))


def _has_long_interval(check: Monitor) -> bool:
    """Return whether the next regular check may come after the record's deletion."""
    return check.interval_s >= LAST_IPV6_WAIT_S


def _in_service(lb: LoadBalancer, operator: OperatorState) -> Iterator[EndpointSpec]:
    """Yield the endpoints that neither an override nor a cordon keeps out of DNS."""
    cordoned_addrs = {address for address, _ in lb.cordoned}
    for endpoint in lb.endpoints:
        override = find_override(operator, lb.name, endpoint)
        is_withdrawn = override is not None and override.kind != "force-up"
        if not is_withdrawn and endpoint.address not in cordoned_addrs:
            yield endpoint


def _have_all_failed(endpoints: list[EndpointSpec], report: Report) -> bool:
    """Return whether each address has a check that the report does not show as passing."""
    failed_addrs = {e.address for e in endpoints if not _is_passing(e.monitor, report)}
    return all(endpoint.address in failed_addrs for endpoint in endpoints)


def _is_passing(check: Monitor, report: Report) -> bool:
    index = report.monitors.index_of.get(check)
    if index is None or report.votes[index] != UP:
        return False
    reason = report.reasons.get(index)
    return reason is None or reason.is_notice
