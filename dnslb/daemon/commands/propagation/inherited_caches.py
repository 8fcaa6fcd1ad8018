"""Passes what a single instance knew about resolver caches to the cluster's ``drain --wait``.

`dnslb.daemon.coordinators.carried_caches` collects it. No I/O.

The wait can still miss an address in these cases:

- The member on that instance's host has not reached a leader yet.
- The instance had withdrawn the address from a name that no longer lists its server.
- The name no longer lists the address, and the instance had over 1,000 recent withdrawals.
"""

from collections.abc import Iterable
from dataclasses import replace

from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.dns.records import RRsetKey
from dnslb.model.grouping import group_by
from dnslb.model.names import plain_name
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.model.views.status import ControllerStatus


def old_ttl_expiries(instances: Iterable[ReplacedInstance]) -> dict[str, float]:
    """Return the latest time in `ReplacedInstance.old_ttls` for each name."""
    return dict(sorted(pair for instance in instances for pair in instance.old_ttls))


def with_withdrawals(
    status: ControllerStatus, instances: Iterable[ReplacedInstance]
) -> ControllerStatus:
    """Return ``status`` as if an earlier leader had made the instances' recent withdrawals."""
    withdrawals = [
        withdrawal
        for instance in instances
        for withdrawal in instance.withdrawals
        if withdrawal.until_wall > status.at.wall
    ]
    if not withdrawals:
        return status
    lbs_by_dns_name = group_by(status.loadbalancers, plain_name)
    by_rrset = dict(status.withdrawn_by_rrset)
    released = list(status.released_addresses)
    for withdrawal in withdrawals:
        lbs = lbs_by_dns_name.get(plain_name(withdrawal.name), [])
        if not lbs:
            released.append(withdrawal)
        for lb in lbs:
            key = RRsetKey(lb, rtype_of(withdrawal.address))
            by_rrset[key] = (*by_rrset.get(key, ()), (withdrawal.address, withdrawal.until_wall))
    return replace(status, withdrawn_by_rrset=by_rrset, released_addresses=released)
