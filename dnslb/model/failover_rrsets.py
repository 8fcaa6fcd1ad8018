"""The RRsets that a load balancer may write, for the readiness check."""

from __future__ import annotations

from dnslb.model.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.records import RRsetKey


def failover_rrsets(lb: LoadBalancer) -> set[RRsetKey]:
    """Return an RRset for each address family among the endpoints and fallbacks of ``lb``."""
    return {RRsetKey(lb.name, rtype_of(one)) for one in (*lb.addresses, *lb.policy.fallback)}
