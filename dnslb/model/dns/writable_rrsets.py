"""The RRsets that a load balancer may write, for the readiness check."""

from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import RRsetKey


def failover_rrsets(lb: LoadBalancer) -> set[RRsetKey]:
    """Return the CNAME of ``lb``, or an RRset for each address family that it may publish."""
    return {RRsetKey(lb.name, rtype) for rtype in lb.failover_rtypes}
