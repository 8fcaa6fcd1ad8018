"""Keeps a second check of a standby from publishing it beside the primary."""

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer, rtype_of
from dnslb.model.grouping import group_by


class _IneffectiveStandby(NamedTuple):
    """A server that one check ranks behind another server, to no effect."""

    server: str
    primary: str
    priority: int
    """The priority of that check."""
    preferred: EndpointSpec
    """The server's endpoint that has a better priority."""
    is_last_resort: bool
    """Whether that check also ranks behind another on the primary, and may only order fallbacks."""


def inherited_priorities(
    lb: LoadBalancer, unranked: Collection[EndpointSpec]
) -> dict[EndpointSpec, int]:
    """Return the priority of its standby for each of the endpoints that set none, ``unranked``."""
    priority_by_server: dict[str, int] = {}
    for standby in _ineffective_standbys(lb):
        if not standby.is_last_resort:
            priority_by_server.setdefault(standby.server, standby.priority)
    if not priority_by_server:
        return {}
    servers = ((e, lb.server_by_address.get(e.address, e.address)) for e in unranked)
    return {e: priority_by_server[server] for e, server in servers if server in priority_by_server}


def standby_warnings(lb: LoadBalancer) -> Iterator[str]:
    """Yield a warning for each standby that `inherited_priorities` has left ineffective."""
    for server, primary, _, preferred, _ in _ineffective_standbys(lb):
        label = preferred.address if preferred in lb.auto_checks.servers else preferred.label
        yield (
            f"{server} is not a standby for {primary}, because its endpoint {label} has "
            f"priority {preferred.priority}; to make it one, give all endpoints of a "
            "server the same priority"
        )


def _ineffective_standbys(lb: LoadBalancer) -> Iterator[_IneffectiveStandby]:
    """Yield the servers that are meant as standbys, but would be published beside their primary.

    A last-resort check, such as Patroni's ``/primary``, has the same priority on all servers. It
    ranks none behind another.
    """
    if not any(endpoint.priority for endpoint in lb.endpoints):
        return
    endpoints = sorted(lb.written_endpoints, key=lambda endpoint: endpoint.priority)
    preferred_by_server = _first_by_server(lb, endpoints)
    for same_check in group_by(endpoints, _check_without_address).values():
        (primary, primary_endpoint), *others = _first_by_server(lb, same_check).items()
        primary_priority = preferred_by_server[primary].priority
        is_last_resort = primary_endpoint.priority > primary_priority
        for server, endpoint in others:
            preferred = preferred_by_server[server]
            is_meant_as_standby = endpoint.priority > primary_endpoint.priority
            if is_meant_as_standby and preferred.priority <= primary_priority:
                yield _IneffectiveStandby(
                    server, primary, endpoint.priority, preferred, is_last_resort
                )


def _first_by_server(
    lb: LoadBalancer, endpoints: Iterable[EndpointSpec]
) -> dict[str, EndpointSpec]:
    groups = group_by(endpoints, lambda e: lb.server_by_address.get(e.address, e.address))
    return {server: group[0] for server, group in groups.items()}


def _check_without_address(endpoint: EndpointSpec) -> tuple[str, int, str, str]:
    monitor = endpoint.monitor
    return monitor.scheme, monitor.port, monitor.path, rtype_of(endpoint.address)
