"""Gives each address its effective state, from its health, overrides and cordons.

`resolve_states` applies the first steps of `safety.md` 4.3, in this order:

1. `damped_health`: the agents' votes, delayed by `up-after` and `down-after`. An address that is
   already in DNS does not wait for `up-after`.
2. `overrides`: force-down, force-up, drain, and then manual failback.
3. `cordons`: a cordoned address is drained, unless DNS needs it.
4. `standby_failback`: a recovered standby needs no failback approval.
5. `last_resort`: if no address is healthy, some drained ones count as healthy.

The rules in `desired.py` then select among the results.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from dnslb.decide.guard.total_outages import OutageTracker
from dnslb.decide.guard.withdrawal_guard import failback_id, is_approved
from dnslb.decide.health.addresses import BalancerHealth
from dnslb.decide.health.damping import DampedState
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.cordons import CordonExemption, cordon_exemptions
from dnslb.decide.selection.inputs import (
    AddressCandidate,
    AddressState,
    LastResortReason,
    best_healthy_priority,
)
from dnslb.decide.selection.overrides import EndpointOverrides, effective_override, find_override
from dnslb.model.balancers.loadbalancer import ADDRESSES_MAX, LoadBalancer
from dnslb.model.operator_commands import Cordon
from dnslb.model.votes.health import UP


@dataclass(slots=True)
class AddressStates:
    """The addresses of a load balancer with their states, and what else explains those states."""

    candidates: list[AddressCandidate]
    overrides: EndpointOverrides
    """The endpoints' overrides, including the cordons that drain them."""
    unchecked: Collection[str]
    """The addresses without an override for which no agent has reported a result yet."""
    exempt_cordons: Mapping[str, CordonExemption]


def resolve_states(health: BalancerHealth, context: EvaluationContext) -> AddressStates:
    """Return the state of each address."""
    lb, operator, published = health.lb, context.operator, frozenset(context.published or ())
    overrides = [find_override(operator, lb.name, e) for e in lb.endpoints if operator.overrides]
    usable_overrides = overrides
    if lb.policy.is_cname:
        # Even an override must not publish a target that does not resolve.
        unresolved_targets = health.unresolved_targets(context.votes, published)
        usable_overrides = [
            None if o and o.kind == "force-up" and endpoint.address in unresolved_targets else o
            for o, endpoint in zip(overrides, lb.endpoints, strict=False)
        ]
    unapproved = _needing_failback_approval(health, context) - published
    candidates = _damped_health(health, usable_overrides, unapproved, context)
    unknown = {c.address for c in candidates if c.state == "unknown"}
    unchecked = health.unchecked_among(unknown, context.votes) if unknown else unknown
    states = AddressStates(candidates, overrides, unchecked, {})
    if lb.cordoned:
        _apply_cordons(lb, states)
    if unapproved:
        _standby_failback(lb, states, context.outages)
    if overrides or unapproved:
        _apply_last_resort(states)
    return states


def _damped_health(
    health: BalancerHealth,
    overrides: EndpointOverrides,
    unapproved: Collection[str],
    context: EvaluationContext,
) -> list[AddressCandidate]:
    """Advance each address's flap damper, and apply its overrides to the damped state."""
    lb, votes, cordoned = health.lb, bytearray(health.states), dict(health.lb.cordoned)
    published, now = frozenset(context.published or ()), context.now
    for position, override in enumerate(overrides):
        if override and override.kind == "force-up":
            votes[position] = UP
    candidates = []
    for entry in health.addresses:
        address, damper, in_dns = entry.address, entry.damper, entry.address in published
        own = [overrides[p] for p in entry.positions] if overrides else ()
        kind = override.kind if own and (override := effective_override(own)) else None
        priority, vote = entry.vote(lb, votes, is_forced_up=kind == "force-up")
        # A failure during an override or a cordon is planned, and does not count as a flap.
        damper.set_state(vote, now, is_overridden=kind is not None or address in cordoned)
        if (due_mono := damper.settle(lb.policy, in_dns, now)) is not None:
            context.schedule_evaluation(due_mono)
        state, last_resort = _overrides(damper.damped_state, kind, own, address in unapproved)
        is_rising = state == "unknown" and vote == "up"
        wait_s = damper.up_after_s(lb.policy, now.mono) if is_rising else 0.0
        healthy_mono = damper.last_healthy_mono
        candidates.append(
            AddressCandidate(address, priority, state, in_dns, healthy_mono, last_resort, wait_s)
        )
    return candidates


def _overrides(
    health: DampedState, kind: str | None, own: EndpointOverrides, needs_approval: bool
) -> tuple[AddressState, LastResortReason | None]:
    """Apply the ``kind`` of override in effect for an address; ``own`` has all of its overrides."""
    if kind == "force-down":
        return "forced-down", None
    if kind == "force-up":
        return "healthy", None
    if kind == "drain":
        is_usable = health == "healthy" and all(o is None or o.has_last_resort for o in own)
        return "drained", "site-drained" if is_usable else None
    if health == "healthy" and needs_approval:
        return "drained", "awaiting-failback"
    return health, None


def _needing_failback_approval(health: BalancerHealth, context: EvaluationContext) -> set[str]:
    """Return the addresses that were withdrawn as unhealthy and need approval to return.

    This applies only with `failback = "manual"` (`safety.md` 4.12).
    """
    lb, operator, outages, now = health.lb, context.operator, context.outages, context.now
    if not (awaiting_failback := outages.awaiting_failback(lb.name)):
        return set()
    if lb.policy.failback != "manual":
        outages.allow_failback(lb.name, tuple(awaiting_failback))
    elif not lb.sources or len(awaiting_failback) > ADDRESSES_MAX:
        # An address that is no longer configured needs no approval any more. With discovery, the
        # requirement normally stays, because a source such as Consul may omit an address only while
        # it is down.
        outages.allow_failback(lb.name, [a for a in awaiting_failback if a not in health.dampers])
    awaiting_failback = outages.awaiting_failback(lb.name)
    return {a for a in awaiting_failback if not is_approved(operator, failback_id(lb.name, a), now)}


def _apply_cordons(lb: LoadBalancer, states: AddressStates) -> None:
    """Drain the cordoned addresses that have no override, except those that DNS needs."""
    pairs = list(zip(lb.endpoints, states.overrides or [None] * len(lb.endpoints), strict=True))
    overridden_addresses = {endpoint.address for endpoint, override in pairs if override}
    nodes = {address: node for address, node in lb.cordoned if address not in overridden_addresses}
    exemptions = states.exempt_cordons = cordon_exemptions(lb.policy, states.candidates, set(nodes))
    drains = {a: Cordon.of(lb.name, a, node) for a, node in nodes.items() if a not in exemptions}
    states.overrides = [drains.get(endpoint.address, override) for endpoint, override in pairs]
    states.candidates = [
        c._replace(state="drained", last_resort=None) if c.address in drains else c
        for c in states.candidates
    ]


def _standby_failback(lb: LoadBalancer, states: AddressStates, outages: OutageTracker) -> None:
    """Let recovered standby addresses count as healthy without failback approval.

    While addresses of a better priority are healthy, the recovery of a standby changes nothing in
    DNS. For a CNAME, the same is true of a target with the same priority as the published one.
    """
    candidates = states.candidates
    best_priority = best_healthy_priority(candidates)
    if lb.policy.is_cname and any(c.published and c.state == "healthy" for c in candidates):
        best_priority -= 1
    awaiting_failback = (c for c in candidates if c.last_resort == "awaiting-failback")
    standbys = {c.address for c in awaiting_failback if c.priority > best_priority}
    outages.allow_failback(lb.name, standbys)
    states.candidates = [
        c._replace(state="healthy", last_resort=None) if c.address in standbys else c
        for c in candidates
    ]


def _apply_last_resort(states: AddressStates) -> None:
    """If no address is healthy, let the addresses with a `last_resort` count as healthy.

    While the health of any address is unknown, this applies only to those that are in DNS.
    """
    candidate_states = {c.state for c in states.candidates}
    if "healthy" in candidate_states:
        return
    for index, candidate in enumerate(states.candidates):
        if candidate.last_resort and (candidate.published or "unknown" not in candidate_states):
            states.candidates[index] = candidate._replace(state="healthy")
