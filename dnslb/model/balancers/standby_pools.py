"""Gives a location's pool the endpoints of the ``default`` pool as its last standbys. No I/O.

They become ordinary endpoints, so checks, drains and the guard treat them like standbys that the
operator has listed. They are no part of the pool's digests, because those of the ``default`` pool
already cover them.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.loadbalancer import (
    PRIORITY_MAX,
    AutoCheckSet,
    EndpointSpec,
    LoadBalancer,
    address_limit,
)
from dnslb.model.grouping import group_by
from dnslb.model.names import plain_name, provider_of


def with_standby_pools(lbs: tuple[LoadBalancer, ...]) -> tuple[LoadBalancer, ...]:
    """Return the load balancers with the endpoints of their `LoadBalancer.standby_pool` added.

    This follows discovery, and precedes the expansion of auto-detected checks. Never raises.
    """
    if not any(lb.standby_pool for lb in lbs):
        return lbs
    lbs_by_dns_name = group_by(lbs, lambda lb: plain_name(lb.name))
    return tuple(_inherit(lb, lbs_by_dns_name.get(lb.standby_pool, ())) for lb in lbs)


def _inherit(lb: LoadBalancer, pools: Sequence[LoadBalancer]) -> LoadBalancer:
    """Add the endpoints of a pool, which has one load balancer in ``pools`` for each provider."""
    if not pools:
        return lb
    pool = max(pools, key=lambda other: provider_of(other.name) == provider_of(lb.name))
    own_addresses = set(lb.addresses)
    room = address_limit(lb.places) - len(own_addresses)
    addresses = frozenset([a for a in pool.addresses if a not in own_addresses][:room])
    if not addresses:
        return lb
    templates = (template for source in lb.sources for template in source.patterns)
    offset = 1 + max(endpoint.priority for endpoint in (*lb.endpoints, *templates))

    def as_standbys(endpoints: Iterable[EndpointSpec]) -> tuple[EndpointSpec, ...]:
        return tuple(_as_standby(e, lb, offset) for e in endpoints if e.address in addresses)

    auto_checks = lb.auto_checks
    if servers := as_standbys(pool.auto_checks.servers):
        options_path = (auto_checks if auto_checks.servers else pool.auto_checks).options_path
        auto_checks = checks_before_detection((*auto_checks.servers, *servers), options_path)
    listed = lb.endpoints[: len(lb.endpoints) - len(lb.found)]
    return replace(
        lb,
        endpoints=(*listed, *as_standbys(pool.endpoints), *lb.found),
        visits=auto_checks,
        inherited=addresses,
        cordoned=(*lb.cordoned, *(pair for pair in pool.cordoned if pair[0] in addresses)),
        host_names=(*lb.host_names, *(pair for pair in pool.host_names if pair[1] in addresses)),
        server_names=tuple(dict.fromkeys((*lb.server_names, *pool.server_names))),
    )


def _as_standby(endpoint: EndpointSpec, lb: LoadBalancer, offset: int) -> EndpointSpec:
    monitor = endpoint.monitor
    if monitor.cname is not None:
        monitor = replace(monitor, cname=replace(monitor.cname, name=plain_name(lb.name)))
    priority = min(endpoint.priority + offset, PRIORITY_MAX)
    return replace(endpoint, monitor=monitor, priority=priority)


def without_inherited(lb: LoadBalancer) -> LoadBalancer:
    """Return a load balancer with only its own endpoints and bare addresses, for its digests."""
    if not lb.inherited:
        return lb
    servers = tuple(e for e in lb.auto_checks.servers if e.address not in lb.inherited)
    return replace(
        lb,
        endpoints=tuple(e for e in lb.endpoints if e.address not in lb.inherited),
        visits=replace(lb.auto_checks, servers=servers) if servers else AutoCheckSet(),
        inherited=frozenset(),
    )
