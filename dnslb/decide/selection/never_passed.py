"""Recognizes a name that has lost most of its addresses before they ever passed their checks.

A firewall that blocks only the agents looks the same, so that is a page (`checks.md` 4.14).
"""

from collections.abc import Sequence

from dnslb.decide.health.addresses import NO_ADDRESSES, BalancerHealth
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.inputs import AddressCandidate
from dnslb.model.votes.health import UP


def track_never_passed(
    known: frozenset[str], health: BalancerHealth, context: EvaluationContext
) -> frozenset[str]:
    """Return the addresses that have been in DNS and have never passed; ``known`` is the last set.

    Only auto-detection stores which addresses have passed. With other checks, this covers the
    addresses that were in DNS before dnslb owned any at this name. Those that fail are stored.
    """
    published = context.dns_addrs or ()
    addresses = known.union(
        context.never_passed, health.lb.auto_checks.never_passed.intersection(published)
    )
    if not context.owned_ips:
        addresses = addresses.union(published)
    if not addresses:
        return NO_ADDRESSES
    return frozenset(
        entry.address
        for entry in health.addresses
        if entry.address in addresses
        if not entry.damper.has_passed and entry.best_role(health.states)[1] != UP
    )


def has_withdrawn_most(addresses: frozenset[str], candidates: Sequence[AddressCandidate]) -> bool:
    """Return whether failed ``addresses`` that have left DNS are more than half of a name's.

    IPv4 also counts on its own, because an IPv6 address is no alternative for an IPv4 client.
    """
    if not addresses:
        return False
    failed = (c for c in candidates if c.address in addresses and c.state == "unhealthy")
    withdrawn = [c for c in failed if not c.is_in_dns]
    is_most_of_ipv4 = 2 * sum(c.is_ipv4 for c in withdrawn) > sum(c.is_ipv4 for c in candidates)
    return is_most_of_ipv4 or 2 * len(withdrawn) > len(candidates)
