"""Finds out whether a dual-stack name has lost one of its address families, and words that."""

import math
from collections.abc import Collection, Sequence

from dnslb.api.text import is_or_are, join_limited
from dnslb.decide.guard.total_outages import OutageTracker
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.selection.inputs import AddressCandidate, by_family, skipped_priorities
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.views.ipv4_loss import Ipv4Loss, has_only_ipv6, only_ipv4

SUSPECT_IPV6_TEXT = "may lead to a failed server, and dnslb cannot check IPv6"
NAME_SERVERS_STEP = (
    "if a failed server has an IPv6 address, force that down too; list the addresses of each "
    "server in [servers], so that they fail over together"
)


def find_ipv4_loss(
    balancer: Balancer,
    candidates: Sequence[AddressCandidate],
    addresses_in_use: set[str],
    *,
    is_dns_known: bool,
) -> Ipv4Loss | None:
    """Return why none of the desired or published ``addresses_in_use`` is a usable IPv4 address.

    A name whose priority in use and all better ones list only IPv6 has lost nothing.
    """
    if "AAAA" not in map(rtype_of, addresses_in_use):
        return None
    last_resorts = _ipv4_last_resorts(balancer, addresses_in_use)
    # A failed address that is then drained stays in use until its withdrawal is written.
    leaving = {a for a in only_ipv4(balancer.excluded) if _is_down(balancer, a)}
    usable_addresses = addresses_in_use - last_resorts - leaving
    if not has_only_ipv6(usable_addresses):
        return None
    ipv4 = by_family(candidates)["A"]
    if not is_dns_known and any(c.state == "unknown" for c in ipv4):
        return None  # That address may be serving, in an A record that this instance has not read.
    priorities_in_use = (c.priority for c in candidates if c.address in usable_addresses)
    priority_in_use = max(priorities_in_use, default=math.inf)
    if all(min(c.listed_priorities) > priority_in_use for c in ipv4):
        return None
    loss = _group_by_cause(balancer, ipv4, last_resorts)
    return loss if loss.drained or not loss.is_planned else None


def awaits_first_ipv4(
    balancer: Balancer,
    candidates: Sequence[AddressCandidate],
    loss: Ipv4Loss,
    outages: OutageTracker,
) -> bool:
    """Return whether a name lacks an A record only while an address awaits its first health state.

    It has then lost nothing, because no IPv4 address was in DNS when it failed. Both waits are
    limited: that for `up-after`, and that for a first website check (`checks.md` 6.8).
    """
    if loss.last_resorts or loss.forced_down or loss.awaiting_failback or loss.drained:
        return False
    failures = outages.failures_of(balancer.lb.name)
    if failures is not None and only_ipv4(failures.addresses):
        return False
    unknown = (c for c in candidates if c.is_ipv4 and c.state == "unknown")
    return any(c.up_after_s or balancer.pending_pages.is_on_schedule for c in unknown)


def _is_down(balancer: Balancer, address: str) -> bool:
    damper = balancer.dampers.get(address)
    return damper is not None and damper.damped_state == "unhealthy"


def _group_by_cause(
    balancer: Balancer, ipv4: Sequence[AddressCandidate], last_resorts: set[str]
) -> Ipv4Loss:
    """Sort a name's IPv4 addresses by the reason why they are not usable."""
    drained = [c for c in ipv4 if c.state == "drained"]
    down = [c.address for c in ipv4 if c.state == "unhealthy"]
    return Ipv4Loss(
        down=(*down, *sorted(last_resorts.intersection(balancer.failed_removed))),
        forced_down=tuple(c.address for c in ipv4 if c.state == "forced-down"),
        awaiting_failback=tuple(c.address for c in drained if c.last_resort == "awaiting-failback"),
        drained=tuple(c.address for c in drained if c.last_resort != "awaiting-failback"),
        unknown=tuple(c.address for c in ipv4 if last_resorts and c.state == "unknown"),
        last_resorts=tuple(sorted(last_resorts)),
    )


def _ipv4_last_resorts(balancer: Balancer, addresses_in_use: set[str]) -> set[str]:
    """Return the IPv4 addresses in use that are down or a fallback, if another is healthy."""
    if not 0 < len(balancer.healthy) < len(balancer.dampers):
        return set()
    fallback = set(balancer.lb.policy.fallback).difference(balancer.dampers)
    unusable = fallback.union(balancer.unhealthy_addresses, balancer.failed_removed)
    return only_ipv4(addresses_in_use & unusable) - balancer.excluded


def has_lost_ipv6(
    candidates: Sequence[AddressCandidate], addresses_in_use: Collection[str]
) -> bool:
    """Return whether only IPv4 is in use, because the IPv6 addresses that could serve are down."""
    if set(map(rtype_of, addresses_in_use)) != {"A"}:
        return False
    skipped = skipped_priorities(candidates)
    pool = [c for c in candidates if not c.is_excluded and c.priority not in skipped]
    healthy = [c for c in pool if c.state == "healthy"]
    best_priority = min((c.priority for c in healthy or pool), default=0)
    ipv6 = [c for c in by_family(pool)["AAAA"] if c.priority <= best_priority]
    return {c.state for c in ipv6} == {"unhealthy"}


def describe_ipv4_loss(loss: Ipv4Loss) -> str:
    """List the IPv4 addresses with their states, e.g. ``192.0.2.1 is down``."""
    addresses_by_state = {
        "down": loss.down,
        "forced down": loss.forced_down,
        "waiting for failback approval": loss.awaiting_failback,
        "drained": loss.drained,
        "not known to be healthy": loss.unknown,
    }
    return "; ".join(
        f"{join_limited(addresses, 3)} {is_or_are(addresses)} {state}"
        for state, addresses in addresses_by_state.items()
        if addresses
    )
