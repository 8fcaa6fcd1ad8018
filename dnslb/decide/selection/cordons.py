"""Drains the addresses of cordoned Kubernetes nodes, unless DNS still needs them.

A cordon is not stored as an override. It arrives with the discovered endpoints, and each evaluation
turns it into a `Cordon`, so that it is shown like a drain and is exempt from the withdrawal limit.
An operator's override of the same address takes precedence.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from dnslb.decide.selection.desired import AddressCandidate
from dnslb.decide.status import explanations
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy, rtype_of, share_of
from dnslb.model.operator_commands import Cordon, Override

_IP_VERSIONS = {"A": "IPv4", "AAAA": "IPv6"}


class CordonResult(NamedTuple):
    """A load balancer's addresses and overrides after its cordons have been applied."""

    candidates: list[AddressCandidate]
    overrides: Sequence[Override | None]
    """The override of each endpoint, by position."""
    note: str = ""
    """Text to append to the decision's explanation.

    It names the cordoned nodes that were not drained.
    """


def apply_cordons(
    lb: LoadBalancer, candidates: list[AddressCandidate], overrides: Sequence[Override | None]
) -> CordonResult:
    """Drain the addresses of cordoned nodes, except those that must keep serving ``lb``.

    ``overrides`` has the operator's override for each endpoint, or is empty if there are none.
    """
    if not lb.cordoned:
        return CordonResult(candidates, overrides)
    overrides = overrides or [None] * len(lb.endpoints)
    overridden = {
        e.address for e, override in zip(lb.endpoints, overrides, strict=True) if override
    }
    nodes = {address: node for address, node in lb.cordoned if address not in overridden}
    needed = _needed_addresses(lb.policy, candidates, nodes)
    drains = {
        address: Cordon.of(lb.name, address, node)
        for address, node in nodes.items()
        if address not in needed
    }
    return CordonResult(
        [
            c._replace(lives=False, unsure=False, drained=True, spare="")
            if c.address in drains
            else c
            for c in candidates
        ],
        [drains.get(e.address, own) for e, own in zip(lb.endpoints, overrides, strict=True)],
        _describe_needed(needed, nodes),
    )


def _needed_addresses(
    policy: Policy, candidates: Sequence[AddressCandidate], nodes: Mapping[str, str]
) -> dict[str, str]:
    """Return the cordoned addresses to leave undrained, each with the reason."""
    healthy = [c.priority for c in candidates if c.lives and c.address not in nodes]
    if not healthy:
        return dict.fromkeys(_last_resort(candidates, nodes), "no uncordoned endpoint is available")
    # Consider only the best priority that has a healthy uncordoned address. A cordoned address that
    # was kept at a better priority would prevent the failover to the healthy addresses.
    best = min(healthy)
    active = [c for c in candidates if c.priority == best and not c.is_taken_out]
    families = {
        rtype: [c for c in active if rtype_of(c.address) == rtype] for rtype in _IP_VERSIONS
    }
    needed: dict[str, str] = {}
    for rtype, family in families.items():
        if any(c.published or c.address not in nodes for c in family):
            reason = f"no uncordoned {_IP_VERSIONS[rtype]} endpoint is available"
            needed |= dict.fromkeys(_last_resort(family, nodes), reason)
    minimums = [(active, int(policy.min_published))]
    if (share := policy.min_share) is not None:
        minimums = [(family, share_of(share, len(family))) for family in families.values()]
    for group, minimum in minimums:
        kept = _kept_for_minimum(group, nodes.keys() - needed, minimum)
        needed |= dict.fromkeys(kept, f"min-published is {policy.min_published_text}")
    return needed


def _kept_for_minimum(
    group: Sequence[AddressCandidate], draining: Collection[str], minimum: int
) -> list[str]:
    """Return the addresses in ``draining`` that stay in DNS so that ``minimum`` addresses serve."""
    serving = [c for c in group if c.lives or (c.unsure and c.published)]
    missing = minimum - sum(c.address not in draining for c in serving)
    able = [c for c in serving if c.address in draining and c.published]
    return [c.address for c in sorted(able, key=lambda c: not c.lives)[: max(0, missing)]]


def _last_resort(candidates: Sequence[AddressCandidate], nodes: Mapping[str, str]) -> list[str]:
    """Return the cordoned addresses that must serve because no uncordoned address is healthy.

    Cordoned addresses that are in DNS stay there unless they are down. A withdrawn one is published
    again only as a last resort, when every other address is known to be down, because its node may
    be shut down at any moment.
    """
    others = [c for c in candidates if c.address not in nodes]
    if any(c.lives for c in others):
        return []
    cordoned = [c for c in candidates if c.address in nodes]
    if staying := [c.address for c in cordoned if c.published and (c.lives or c.unsure or c.spare)]:
        return staying
    if any(c.unsure or (c.spare and c.published) for c in others):
        return []
    return [c.address for c in cordoned if c.lives or c.unsure or c.spare]


def _describe_needed(needed: Mapping[str, str], nodes: Mapping[str, str]) -> str:
    clauses = []
    for reason in dict.fromkeys(needed.values()):
        names = list(dict.fromkeys(nodes[one] for one, why in needed.items() if why == reason))
        subject = "node {} is" if len(names) == 1 else "nodes {} are"
        clauses.append(
            f"{subject.format(explanations.join_limited(names, 3))} cordoned in Kubernetes but not "
            f"drained from DNS, because {reason}"
        )
    return "; ".join(clauses)
