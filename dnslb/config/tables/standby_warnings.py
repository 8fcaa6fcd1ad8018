"""Finds standbys that another of their own endpoints publishes beside the primary."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer, rtype_of
from dnslb.model.grouping import group_by


def standby_warnings(lb: LoadBalancer) -> Iterator[str]:
    """Yield a warning for each server that one check ranks behind another server, to no effect.

    A last-resort check, such as Patroni's ``/primary``, has the same priority on all servers. It
    ranks none behind another, and so gets no warning.
    """
    if not any(endpoint.priority for endpoint in lb.endpoints):
        return
    endpoints = sorted(lb.written_endpoints, key=lambda endpoint: endpoint.priority)
    preferred_by_server = _first_by_server(lb, endpoints)
    for same_check in group_by(endpoints, _check_without_address).values():
        (primary, primary_endpoint), *others = _first_by_server(lb, same_check).items()
        for server, endpoint in others:
            preferred = preferred_by_server[server]
            is_meant_as_standby = endpoint.priority > primary_endpoint.priority
            if is_meant_as_standby and preferred.priority <= preferred_by_server[primary].priority:
                label = (
                    preferred.address if preferred in lb.auto_checks.servers else preferred.label
                )
                yield (
                    f"{server} is not a standby for {primary}, because its endpoint {label} has "
                    f"priority {preferred.priority}; to make it one, give all endpoints of a "
                    "server the same priority"
                )


def _first_by_server(lb: LoadBalancer, endpoints: Iterable[Endpoint]) -> dict[str, Endpoint]:
    groups = group_by(endpoints, lambda e: lb.server_by_address.get(e.address, e.address))
    return {server: group[0] for server, group in groups.items()}


def _check_without_address(endpoint: Endpoint) -> tuple[str, int, str, str]:
    monitor = endpoint.monitor
    return monitor.scheme, monitor.port, monitor.path, rtype_of(endpoint.address)
