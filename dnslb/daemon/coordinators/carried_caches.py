"""Summarizes what resolvers may have cached from a single instance, for its cluster. No I/O."""

from dataclasses import replace
from operator import attrgetter, itemgetter

from dnslb.model.names import plain_name
from dnslb.model.operator_commands import ANY_SCOPE
from dnslb.model.state.decision_rows import PROPAGATION_S_MAX
from dnslb.model.state.released_addresses import ReleasedAddress
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.model.state.stored_state import State

ENTRIES_MAX = 1000
"""The limit on each list of a `ReplacedInstance`, which must fit in one Raft entry."""


def with_caches(instance: ReplacedInstance, state: State, now_wall: float) -> ReplacedInstance:
    """Return ``instance`` with the earlier TTLs and the withdrawals that have not expired yet."""
    old_ttls = []
    withdrawals = [address for rows in state.released_addresses.values() for address in rows]
    for key, rrset in state.owned.items():
        ttl = rrset.ttl
        if old_ttl := rrset.old_ttl:
            ttl = max(ttl, old_ttl.served_ttl)
            until_wall = old_ttl.until_wall
            if old_ttl.served_ttl:  # A name server may not have the lower TTL yet.
                until_wall = max(until_wall, now_wall + PROPAGATION_S_MAX + old_ttl.served_ttl)
            if until_wall > now_wall:
                old_ttls.append((plain_name(key.name), until_wall))
        for address, until_wall in rrset.withdrawn or ():
            withdrawals.append(ReleasedAddress(key.name, address, ttl, until_wall))
    old_ttls.sort(key=itemgetter(1), reverse=True)
    if len(old_ttls) > ENTRIES_MAX:
        _, latest_omitted_wall = old_ttls[ENTRIES_MAX]
        old_ttls[ENTRIES_MAX:] = [(ANY_SCOPE, latest_omitted_wall)]
    withdrawals = [withdrawal for withdrawal in withdrawals if withdrawal.until_wall > now_wall]
    withdrawals.sort(key=attrgetter("until_wall"), reverse=True)
    return replace(instance, old_ttls=tuple(old_ttls), withdrawals=tuple(withdrawals[:ENTRIES_MAX]))
