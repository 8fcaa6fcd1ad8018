"""Classifies a name's addresses for the watchdog, by the votes as they were cast.

This repeats a little of address selection on purpose, so that a bug there cannot hide a failure.

An address counts as *failed* from when a majority votes it down until a majority votes it up, even
if it has never passed its check (`guard.md` 7.1). Before that check is detected, it must fail over
both HTTPS and HTTP, with responses that detection would not accept.

An *alternative* is an address that is up, and is not drained, forced down or cordoned. If health
becomes unknown while a withdrawal is pending, the alternatives still count as up.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from dnslb.decide.health.failure_clocks import FailureClock
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.overrides import find_override
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of, share_of
from dnslb.model.operator_commands import OperatorState
from dnslb.model.votes.health import DOWN, UNKNOWN, UP


@dataclass(slots=True)
class CastHealth:
    """The addresses of one name by their votes and overrides, without any damping."""

    up_ips: dict[str, int] = field(default_factory=dict)
    """The addresses that could replace a failed one, each with its priority."""
    failing_ips: list[str] = field(default_factory=list)
    unknown_ips: list[str] = field(default_factory=list)
    """The addresses that lack a majority, or fail an auto-detected check that is unproven."""
    known: int = 0
    """The number of addresses that are neither in ``unknown_ips`` nor taken out by an operator."""


def classify_addresses(
    lb: LoadBalancer,
    votes: list[int],
    operator: OperatorState,
    stale_primaries: Collection[str] = (),
) -> CastHealth:
    """Classify each address by the worst vote of its checks, at its best priority that is up.

    ``votes`` covers the endpoints, and then the checks of removed addresses, which can only fail.
    ``stale_primaries`` pass their checks, but are no alternative (`votes.md` 4.17).
    """
    tiers: dict[str, dict[int, set[int]]] = {}
    overrides_by_address: dict[str, set[str]] = {address: {"drain"} for address, _ in lb.cordoned}
    for endpoint, vote in zip((*lb.endpoints, *lb.removed), votes, strict=True):
        override = find_override(operator, lb.name, endpoint) if operator.overrides else None
        if override is not None:
            overrides_by_address.setdefault(endpoint.address, set()).add(override.kind)
        is_forced_up = override is not None and override.kind == "force-up"
        tier_votes = tiers.setdefault(endpoint.address, {}).setdefault(endpoint.priority, set())
        lacks_role = vote == UP and lb.lacks_role_check(endpoint.address, endpoint.priority)
        tier_votes.add(UP if is_forced_up else UNKNOWN if lacks_role else vote)
    health = CastHealth()
    removed_addrs = {endpoint.address for endpoint in lb.removed}
    for address, by_priority in tiers.items():
        priority = min((p for p, states in by_priority.items() if DOWN not in states), default=None)
        if priority is None:
            health.failing_ips.append(address)
        if address in removed_addrs or overrides_by_address.get(address, set()) - {"force-up"}:
            continue
        if priority is None:
            is_unknown = lb.auto_checks.is_unproven(address)
        else:
            is_unknown = UNKNOWN in by_priority[priority]
        if is_unknown:
            health.unknown_ips.append(address)
            continue
        health.known += 1
        if priority is not None and address not in stale_primaries:
            health.up_ips[address] = priority
    return health


def last_majorities(
    lb: LoadBalancer,
    votes: list[int],
    clocks: Mapping[str, FailureClock],
    alternatives: Iterable[str],
) -> list[int]:
    """Replace unknown votes: a failed address stays down, and its ``alternatives`` stay up."""
    if not clocks:
        return votes
    failed_addrs = (a for a, clock in clocks.items() if clock.confirmed_mono is not None)
    last_votes = dict.fromkeys(alternatives, UP) | dict.fromkeys(failed_addrs, DOWN)
    return [
        last_votes.get(endpoint.address, vote) if vote == UNKNOWN else vote
        for endpoint, vote in zip((*lb.endpoints, *lb.removed), votes, strict=True)
    ]


def with_unchecked_failures(health: CastHealth, clocks: Mapping[str, FailureClock]) -> CastHealth:
    """Add the failed addresses that are no longer listed, and so have no votes."""
    addresses = [
        address
        for address, clock in clocks.items()
        if clock.confirmed_mono is not None and clock.expires_mono < math.inf
    ]
    return replace(health, failing_ips=[*health.failing_ips, *addresses]) if addresses else health


def disputed_addresses(
    lb: LoadBalancer, indexes: Iterable[int], votes: VoteTally, unknown_addrs: Collection[str]
) -> list[str]:
    """Return those of ``unknown_addrs`` that have a down vote, but no majority for it."""
    pairs = zip(lb.endpoints, indexes, strict=True) if unknown_addrs else ()
    addrs = {
        endpoint.address
        for endpoint, index in pairs
        if votes.downs[index] and votes.states[index] == UNKNOWN
        # A healthy server may fail one of its detection checks, and detection needs a majority.
        if not (lb.auto_checks.is_unproven(endpoint.address) and votes.awaits_rollout(index))
    }
    return [address for address in unknown_addrs if address in addrs]


def active_addresses(
    lb: LoadBalancer, up_priorities: Mapping[str, int], unknown_in_dns: Collection[str]
) -> dict[str, int]:
    """Return the serving addresses of the priority that replaces a failed one, with that priority.

    A priority that lists IPv4 addresses is skipped while only a later one has one that is serving.
    """
    serving = [*up_priorities.items()]
    serving += [(e.address, e.priority) for e in lb.endpoints if e.address in unknown_in_dns]
    ipv4_priority = min((p for address, p in serving if rtype_of(address) == "A"), default=0)
    better_endpoints = (e for e in lb.endpoints if e.priority < ipv4_priority)
    skipped = {e.priority for e in better_endpoints if rtype_of(e.address) == "A"}
    active_priority = min(set(up_priorities.values()) - skipped, default=ipv4_priority)
    return {address: priority for address, priority in serving if priority == active_priority}


def beyond_min_published(
    lb: LoadBalancer, priorities: Mapping[str, int], failing_addrs: list[str]
) -> list[str]:
    """Return the failing addresses, unless `min-published` accounts for all of them."""
    active_priority = min(priorities.values())
    up_addrs = [address for address, priority in priorities.items() if priority == active_priority]
    if (share := lb.policy.min_share) is None:
        return failing_addrs if len(failing_addrs) > lb.policy.min_published - len(up_addrs) else []
    tier = {endpoint.address for endpoint in lb.endpoints if endpoint.priority == active_priority}
    removals = []
    for rtype in lb.rtypes:
        tier_ips, up_ips, down_ips = (
            [a for a in group if rtype_of(a) == rtype] for group in (tier, up_addrs, failing_addrs)
        )
        removals += down_ips if len(down_ips) > share_of(share, len(tier_ips)) - len(up_ips) else []
    return removals
