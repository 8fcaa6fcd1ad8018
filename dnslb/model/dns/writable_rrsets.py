"""The RRsets that a load balancer may write, for the readiness check."""

from __future__ import annotations

from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.cname import CNAME
from dnslb.model.dns.records import RRsetKey


def failover_rrsets(lb: LoadBalancer) -> set[RRsetKey]:
    """Return the CNAME of ``lb``, or an RRset for each address family that it may publish."""
    if lb.policy.is_cname:
        return {RRsetKey(lb.name, CNAME)}
    return {RRsetKey(lb.name, rtype_of(addr)) for addr in (*lb.addresses, *lb.policy.fallback)}
