"""Tells a harmless configuration rollout from unknown health that needs a page.

While too few members have a check, it has no majority and cannot change DNS. The agents that do
have it would still notice a failure, so the page can wait. The timer for unknown health runs only
while a published address has a down vote, or has no up vote (`guard.md` 7.6).

Two kinds of published address are left out of this: one for which the auto-detected check is
unproven, unless dnslb manages its record, and an unchecked IPv6 address beside IPv4 addresses.
"""

from collections.abc import Sequence

from dnslb.decide.health.votes import VoteTally
from dnslb.decide.watchdog.evidence import WatchedName
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.grouping import group_pairs
from dnslb.model.views.ipv4_loss import only_ipv4


def only_awaits_rollout(name: WatchedName) -> bool:
    """Return whether other members lack a name's checks, and the rest see its records working."""
    tally = name.balancer.health.counted_votes(name.scan.tally)
    index_of = tally.details.monitors.index_of
    checks = [(e.address, index_of[e.monitor]) for e in name.lb.endpoints]
    published_checks = [(address, index) for address, index in checks if address in name.published]
    # A new endpoint is no explanation for the unknown health of those that are in DNS.
    if not any(tally.awaits_rollout(index) for _, index in published_checks or checks):
        return False
    published_checks += [(e.address, index_of[e.monitor]) for e in name.lb.removed]
    has_ipv4 = bool(only_ipv4(name.published))
    for address, indexes in group_pairs(published_checks).items():
        is_ipv6_beside_ipv4 = has_ipv4 and rtype_of(address) == "AAAA"
        if is_ipv6_beside_ipv4 and not any(tally.downs[index] for index in indexes):
            continue  # Many hosts cannot check IPv6.
        if _may_have_failed(name, address, indexes, tally):
            return False
    return True


def failures_awaiting_rollout(name: WatchedName) -> list[str]:
    """Return the published addresses with a down vote for a check that too few members have."""
    if not name.disputed_addrs:
        return []
    tally = name.balancer.health.counted_votes(name.scan.tally)
    index_of = tally.details.monitors.index_of
    checks = ((e.address, index_of[e.monitor]) for e in name.lb.endpoints)
    failing_addrs = {a for a, index in checks if tally.downs[index] and tally.awaits_rollout(index)}
    return [a for a in name.disputed_addrs if a in failing_addrs and a in name.published]


def _may_have_failed(
    name: WatchedName, address: str, indexes: Sequence[int], tally: VoteTally
) -> bool:
    """Return whether a published address is expected to pass its checks, and is not seen to."""
    results = [tally.is_passing(index) for index in indexes]
    if not name.lb.auto_checks.is_unproven(address):
        return not all(results)
    # An address that dnslb has published passed another check, before its name was changed to
    # auto-detection. Detection tries both https and http, and one of them is enough.
    is_owned = address in (name.scan.store.owned_addresses(name.lb.name) or ())
    return is_owned and not any(results)
