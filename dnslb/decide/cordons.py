"""Drains the addresses of cordoned Kubernetes nodes, unless no other address can serve.

A cordon is not stored as an override. It arrives with the discovered endpoints, and each evaluation
turns it into a `Cordon`, so that it is shown like a drain and is exempt from the withdrawal limit.
An operator's override of the same address takes precedence.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from dnslb.decide import explanations
from dnslb.decide.desired import AddressCandidate
from dnslb.model.loadbalancer import LoadBalancer
from dnslb.model.operator_commands import Cordon, Override


class CordonResult(NamedTuple):
    """A load balancer's addresses and overrides after its cordons have been applied."""

    candidates: list[AddressCandidate]
    overrides: Sequence[Override | None]
    """The override of each endpoint, by position."""
    note: str = ""
    """A clause for the decision's explanation that names the cordoned nodes that still serve."""


def apply_cordons(
    lb: LoadBalancer, candidates: list[AddressCandidate], overrides: Sequence[Override | None]
) -> CordonResult:
    """Drain the cordoned addresses of ``lb`` that are not needed as a last resort.

    ``overrides`` has the operator's override for each endpoint, or is empty if there are none.
    """
    if not lb.cordoned:
        return CordonResult(candidates, overrides)
    overrides = overrides or [None] * len(lb.endpoints)
    overridden = {
        e.address for e, override in zip(lb.endpoints, overrides, strict=True) if override
    }
    nodes = {address: node for address, node in lb.cordoned if address not in overridden}
    needed = _last_resort(candidates, nodes)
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
        _describe_needed(list(dict.fromkeys(nodes[address] for address in needed))),
    )


def _last_resort(candidates: Sequence[AddressCandidate], nodes: dict[str, str]) -> list[str]:
    """Return the cordoned addresses to leave undrained because no other address is healthy.

    Those in DNS stay unless they are down. A withdrawn address returns only if every other address
    is known to be down, because its node may be shut down at any moment.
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


def _describe_needed(nodes: Sequence[str]) -> str:
    if not nodes:
        return ""
    subject = "node {} is" if len(nodes) == 1 else "nodes {} are"
    return (
        f"{subject.format(explanations.join_limited(nodes, 3))} cordoned in Kubernetes but not "
        "drained from DNS, because no uncordoned endpoint is available"
    )
