"""Finds the names that dnslb must not write because of their record type.

dnslb never converts between address records and a CNAME. If other records are in the way, BIND and
Knot apply the deletion, ignore the addition and report success, which leaves the name empty.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from dnslb.api.alert_kinds import Kind
from dnslb.decide.status.explanations import join_limited
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.cname import ADDRESS_RTYPES, APEX_ADVICE, CNAME
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.stored_state import OwnedRRset
from dnslb.model.views.status import StatusAlert

ALERT = Kind.CNAME


def type_conflicts(lb: LoadBalancer, zone: ZoneState) -> list[StatusAlert] | None:
    """Return the alerts about a record type conflict at the load balancer's name; None if there is
    none.

    An empty list means that there is a conflict, but the provider's readiness check already reports
    it.
    """
    name, key = lb.name, RRsetKey(lb.name, CNAME)
    alias = zone.cnames.get(name)
    if not lb.policy.is_cname:
        if alias is None:
            return None
        text = f"is a CNAME to {alias} and cannot have address records"
        step = "replace the CNAME with address records, or remove the name from the configuration"
        if key not in zone.rrsets and any((name, one) in zone.blockers for one in ADDRESS_RTYPES):
            # It may be a provider-specific type, such as ALIAS, which the blocker's alert names.
            return []
        if key in zone.rrsets:
            step += '; to fail over between host names instead, set record = "CNAME"'
    elif (blocker := zone.blockers.get(key)) is not None and blocker.is_conflict:
        return []
    elif name == zone.name and not (name in zone.proxied or (lb.policy.proxied and alias is None)):
        text = "is the apex of its zone, where a CNAME is not allowed"
        step = APEX_ADVICE
    elif any((name, rtype) in zone.rrsets for rtype in ADDRESS_RTYPES):
        text = "is configured as a CNAME but has address records"
        step = (
            "replace the address records with a CNAME to one of the targets, or remove record = "
            '"CNAME"'
        )
    elif alias is not None and key not in zone.rrsets:
        text = f"is a provider-specific alias for {alias}, not a plain CNAME record"
        step = "replace the alias with a plain CNAME, or remove the name from the configuration"
    else:
        return None
    sentence = f"{name} {text}, so dnslb does not update it"
    return [StatusAlert.new("critical", ALERT, name, sentence, step)]


def upgrade_wait(
    lb: LoadBalancer, owned: Mapping[RRsetKey, OwnedRRset], older_members: Sequence[str]
) -> list[StatusAlert] | None:
    """Return the alert for a new CNAME load balancer that waits for a cluster upgrade, or None.

    A CNAME that dnslb already manages keeps failing over while a member is rolled back or down.
    """
    if not (older_members and lb.policy.is_cname) or (lb.name, CNAME) in owned:
        return None
    members = join_limited(older_members)
    sentence = (
        f"dnslb does not update {lb.name} until all members support CNAME targets (dnslb 0.4.0 "
        f"or newer). These members are older or unreachable: {members}"
    )
    step = f"upgrade or start dnslb on {members}; dnslbctl members shows each version"
    return [StatusAlert.new("warning", ALERT, lb.name, sentence, step)]
