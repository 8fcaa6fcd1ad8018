"""Drains the addresses of cordoned Kubernetes nodes, unless DNS still needs them.

A cordon is not stored as an override. It arrives with the discovered endpoints, and each evaluation
turns it into a `Cordon`, so that it is shown like a drain and is exempt from the withdrawal limit.
An operator's override of the same address takes precedence.
"""

import math
from collections.abc import Collection, Sequence
from enum import Enum, auto

from dnslb.decide.selection.inputs import (
    AddressCandidate,
    best_healthy_priority,
    by_family,
    required_minimums,
    skipped_priorities,
)
from dnslb.model.balancers.loadbalancer import Policy


class CordonExemption(Enum):
    """The reason why a cordoned address is not drained."""

    NO_OTHER_ADDRESS = auto()
    NO_OTHER_IPV4 = auto()
    NO_OTHER_IPV6 = auto()
    MIN_PUBLISHED = auto()


def cordon_exemptions(
    policy: Policy, candidates: Sequence[AddressCandidate], cordoned: set[str]
) -> dict[str, CordonExemption]:
    """Return the ``cordoned`` addresses that keep their state; the others are drained.

    They are needed if no uncordoned address is healthy. Otherwise, only addresses of the best
    priority that has a healthy uncordoned address can be needed, for their address family or for
    `min-published`. Keeping one of a better priority would prevent the failover. The addresses of
    a skipped priority are neither needed nor an alternative.
    """
    candidates = _without_skipped_priorities(candidates, cordoned)
    best_priority = best_healthy_priority(c for c in candidates if c.address not in cordoned)
    if best_priority == math.inf:
        return dict.fromkeys(_last_resort(candidates, cordoned), CordonExemption.NO_OTHER_ADDRESS)
    active_candidates = [c for c in candidates if c.priority == best_priority and not c.is_excluded]
    exemptions: dict[str, CordonExemption] = {}
    for rtype, family_candidates in by_family(active_candidates).items():
        # A family that is entirely cordoned and already withdrawn stays out of DNS.
        if any(c.is_in_dns or c.address not in cordoned for c in family_candidates):
            cause = CordonExemption.NO_OTHER_IPV4 if rtype == "A" else CordonExemption.NO_OTHER_IPV6
            exemptions |= dict.fromkeys(_last_resort(family_candidates, cordoned), cause)
    for group, minimum in required_minimums(policy, active_candidates, best_priority):
        kept_addresses = _addresses_for_minimum(group, cordoned.difference(exemptions), minimum)
        exemptions |= dict.fromkeys(kept_addresses, CordonExemption.MIN_PUBLISHED)
    return exemptions


def _without_skipped_priorities(
    candidates: Sequence[AddressCandidate], cordoned: set[str]
) -> list[AddressCandidate]:
    """Drop the priorities that are skipped once the cordons that IPv4 can spare are drained."""
    drained = cordoned.difference(_last_resort(by_family(candidates)["A"], cordoned))
    after_drains = [c._replace(state="drained") if c.address in drained else c for c in candidates]
    skipped = skipped_priorities(after_drains)
    return [c for c in candidates if c.priority not in skipped]


def _last_resort(candidates: Sequence[AddressCandidate], cordoned: Collection[str]) -> list[str]:
    """Return the cordoned addresses that must serve because no uncordoned address is healthy.

    Cordoned addresses that are in DNS stay there unless they are down. A withdrawn one is published
    again only when every other address is known to be down, because its node may be shut down at
    any moment.
    """
    uncordoned_candidates = [c for c in candidates if c.address not in cordoned]
    if any(c.state == "healthy" for c in uncordoned_candidates):
        return []
    usable_candidates = [c for c in candidates if c.address in cordoned and c.state != "unhealthy"]
    if kept_addresses := [c.address for c in usable_candidates if c.is_in_dns]:
        return kept_addresses
    if any(c.state == "unknown" or (c.last_resort and c.is_in_dns) for c in uncordoned_candidates):
        return []
    return [c.address for c in usable_candidates]


def _addresses_for_minimum(
    group: Sequence[AddressCandidate], draining_addresses: Collection[str], minimum: int
) -> list[str]:
    """Return the draining addresses that stay in DNS so that ``minimum`` addresses serve.

    Healthy addresses are kept before those of unknown health.
    """
    serving_candidates = [c for c in group if c.is_serving]
    shortfall = minimum - sum(c.address not in draining_addresses for c in serving_candidates)
    candidates = [c for c in serving_candidates if c.address in draining_addresses and c.is_in_dns]
    candidates.sort(key=lambda c: c.state != "healthy")
    return [c.address for c in candidates[: max(0, shortfall)]]
