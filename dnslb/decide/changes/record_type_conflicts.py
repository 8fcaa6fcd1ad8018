"""Finds the names that dnslb must not write because of their record type.

dnslb never converts between address records and a CNAME. If other records are in the way, BIND and
Knot apply the deletion, ignore the addition and report success, which leaves the name empty.
"""

from dnslb.decide.changes.reasons import TypeConflict
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.cname import ADDRESS_RTYPES, CNAME
from dnslb.model.dns.records import RRsetKey


def find_type_conflict(lb: LoadBalancer, zone: ZoneState) -> TypeConflict | None:
    """Return what is in the way of the load balancer's records, or None.

    - Address records cannot be written at a CNAME: a plain one ("cname"), or one that the provider
      lists in a form that dnslb cannot manage ("unusual-cname").
    - A CNAME cannot be written at the zone's "apex", beside "addresses", or over a
      provider-specific "alias".
    - "blocker" is any conflict that the provider's readiness check has found as well.
    """
    name = lb.name
    target = zone.records.cnames.get(name)
    if target is None and not lb.policy.is_cname:
        return None
    cname_key = RRsetKey(lb.name, CNAME)
    if target is not None and not lb.policy.is_cname:
        if cname_key in zone.records.rrsets:
            return TypeConflict(cname_key, "cname", target)
        is_blocked = any((name, rtype) in zone.records.blockers for rtype in ADDRESS_RTYPES)
        return TypeConflict(cname_key, "blocker" if is_blocked else "unusual-cname", target)
    if (blocker := zone.records.blockers.get(cname_key)) is not None and blocker.is_conflict:
        return TypeConflict(cname_key, "blocker")
    if name == zone.name and not (
        name in zone.records.proxied or (lb.policy.proxied and target is None)
    ):
        return TypeConflict(cname_key, "apex")
    if any((name, rtype) in zone.records.rrsets for rtype in ADDRESS_RTYPES):
        return TypeConflict(cname_key, "addresses")
    if target is not None and cname_key not in zone.records.rrsets:
        return TypeConflict(cname_key, "alias", target)
    return None
