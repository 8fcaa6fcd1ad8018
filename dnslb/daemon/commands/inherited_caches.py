"""Passes what a single instance knew about resolver caches to the cluster's ``drain --wait``.

`with_caches` runs on the joining member, and the other functions on each later leader. No I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from operator import attrgetter, itemgetter

from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.dns.records import RRsetKey
from dnslb.model.grouping import group_by
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import ANY_SCOPE
from dnslb.model.state.released_addresses import ReleasedAddress
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.model.state.stored_state import PROPAGATION_S_MAX, OwnedRRset
from dnslb.model.views.status import Status

ENTRIES_MAX = 1000
"""The limit on each list of a `ReplacedInstance`, which must fit in one Raft entry."""


def with_caches(
    instance: ReplacedInstance, owned: Mapping[RRsetKey, OwnedRRset], now_wall: float
) -> ReplacedInstance:
    """Return ``instance`` with the earlier TTLs and the withdrawals that have not expired yet."""
    old_ttls = []
    withdrawals: list[ReleasedAddress] = []
    for key, rrset in owned.items():
        ttl = rrset.ttl
        if old_ttl := rrset.old_ttl:
            ttl = max(ttl, old_ttl.served_ttl)
            until_wall = old_ttl.until_wall
            if old_ttl.served_ttl:  # A name server may not have the lower TTL yet.
                until_wall = max(until_wall, now_wall + PROPAGATION_S_MAX + old_ttl.served_ttl)
            if until_wall > now_wall:
                old_ttls.append((plain_name(key.name), until_wall))
        withdrawals += rrset.released or ()
        for address, until_wall in rrset.withdrawn or ():
            withdrawals.append(ReleasedAddress(key.name, address, ttl, until_wall))
    old_ttls.sort(key=itemgetter(1), reverse=True)
    if len(old_ttls) > ENTRIES_MAX:
        _, latest_omitted_wall = old_ttls[ENTRIES_MAX]
        old_ttls[ENTRIES_MAX:] = [(ANY_SCOPE, latest_omitted_wall)]
    withdrawals = [withdrawal for withdrawal in withdrawals if withdrawal.until_wall > now_wall]
    withdrawals.sort(key=attrgetter("until_wall"), reverse=True)
    return replace(instance, old_ttls=tuple(old_ttls), withdrawals=tuple(withdrawals[:ENTRIES_MAX]))


def old_ttl_expiries(instances: Iterable[ReplacedInstance]) -> dict[str, float]:
    """Return the latest time in `ReplacedInstance.old_ttls` for each name."""
    return dict(sorted(pair for instance in instances for pair in instance.old_ttls))


def with_withdrawals(status: Status, instances: Iterable[ReplacedInstance]) -> Status:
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
