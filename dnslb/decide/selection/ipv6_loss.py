"""Decides when the loss of a name's IPv6 is proven, so that its AAAA record may be deleted.

The proof is that IPv4 has worked for `LAST_IPV6_WAIT_S` while IPv6 has not. Anything less may be an
outage of both families, whose checks fail and recover a few seconds apart. `keep_ipv6` in
`desired.py` keeps the record until then (`votes.md` 4.3).

Websites are checked less often than that, so an IPv4 address also proves nothing while the agents
report that its passes are `UNCOMPARED` with the failures over IPv6.

Every member times this. A new process counts from the start of the guarantee's stored deadline, or
begins again if there is none.

During a failback, the A record can therefore move first, and both priorities can get clients. dnslb
pages if it cannot get the proof. The record is deleted without that wait in these cases:

- Its addresses are drained, forced down or removed from the configuration.
- Its addresses keep failing, while a published IPv4 address keeps passing.
- All endpoints are down, and ``when-all-down`` is "none".
- The name moves to a standby or fallback that has only IPv4, however briefly.
"""

import math
from collections.abc import Sequence

from dnslb.decide.health.addresses import BalancerHealth
from dnslb.decide.health.recurrence import Recurrence
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.inputs import AddressCandidate
from dnslb.model.grouping import group_pairs
from dnslb.model.votes.health import UP

LAST_IPV6_WAIT_S = 15.0
"""How long IPv4 must work without IPv6: half of the guarantee's deadline."""


def aaaa_kept_until(
    candidates: Sequence[AddressCandidate],
    health: BalancerHealth,
    recurrence: Recurrence | None,
    context: EvaluationContext,
) -> dict[float, float]:
    """Return `AddressHistory.aaaa_kept_until`.

    IPv6 works for a priority while one of its IPv6 addresses passes, even if that awaits `up-after`
    or approval, and an endpoint in the AAAA record does too. A fallback is no endpoint, so clients
    never wait for flap damping or an approval on a maintenance page.
    """
    expected = (c for c in candidates if not c.is_excluded or c.last_resort == "awaiting-failback")
    if not (ipv6 := [c for c in expected if not c.is_ipv4]):
        return {}
    ipv4 = [c for c in candidates if c.is_ipv4 and c.is_serving]
    unstable = _failing_alone(ipv4, health, recurrence).intersection(context.failures)
    published = [c for c in ipv6 if c.is_in_dns and c.address not in unstable]
    record_mono = _last_worked_mono(published, health, context)
    due_mono = _stored_due_mono(published, health, context)
    suspects = _suspect_addresses(health, context)
    uncompared = _uncompared_addresses(health, context)
    until_by_priority: dict[float, float] = {}
    for priority, listed in group_pairs((p, c) for c in ipv6 for p in c.listed_priorities).items():
        peers = (c.address for c in ipv4 if c.priority == priority and c.address not in uncompared)
        ipv4_times = (_working_since_mono(a, due_mono, suspects, health, context) for a in peers)
        ipv6_mono = min(record_mono, _last_worked_mono(listed, health, context))
        until_mono = max(min(ipv4_times, default=math.inf), ipv6_mono) + LAST_IPV6_WAIT_S
        if context.now.mono < until_mono:
            until_by_priority[priority] = until_mono
    return until_by_priority


def _failing_alone(
    ipv4: Sequence[AddressCandidate], health: BalancerHealth, recurrence: Recurrence | None
) -> set[str]:
    """Return the addresses that keep failing, while published IPv4 has passed all along.

    Each of their brief recoveries would otherwise begin the wait again.
    """
    if recurrence is None:
        return set()
    dampers = (health.dampers[c.address] for c in ipv4 if c.is_in_dns)
    passing_wall = min((d.since_wall for d in dampers if d.state == "up"), default=math.inf)
    return {f.address for f in recurrence.repeated_failures if passing_wall < f.since_wall}


def _last_worked_mono(
    ipv6: Sequence[AddressCandidate], health: BalancerHealth, context: EvaluationContext
) -> float:
    """Return when the last of these addresses stopped working; infinite if one still works."""
    times = []
    for candidate in ipv6:
        damper = health.dampers[candidate.address]
        clock = context.failures.get(candidate.address)
        if candidate.inferred_failure:
            times.append(candidate.last_healthy_mono)
        elif damper.state == "up" or (candidate.is_in_dns and clock is None):
            return math.inf  # Unknown is not down.
        elif clock is not None and (candidate.is_in_dns or damper.settled == "healthy"):
            times.append(clock.since_mono)
        elif damper.up_since_mono is not None:
            times.append(damper.since_mono)  # It passed until its health became unknown.
        else:
            # Passing for less than `up-after` does not count, or flapping would renew the wait.
            times.append(damper.last_healthy_mono)
    return max(times, default=-math.inf)


def _stored_due_mono(
    published: Sequence[AddressCandidate], health: BalancerHealth, context: EvaluationContext
) -> float:
    """Return since when an earlier process had an alternative to the failed AAAA record, or inf."""
    clocks = (context.failures.get(c.address) for c in published)
    down_after_s = health.lb.policy.down_after_s
    return max((clock.stored_due_mono(down_after_s) for clock in clocks if clock), default=math.inf)


def _suspect_addresses(health: BalancerHealth, context: EvaluationContext) -> set[str]:
    """Return the addresses that an agent votes down, or whose last majority was against them."""
    downs = health.counted_votes(context.votes).downs
    checks = zip(health.lb.endpoints, health.indexes, strict=True)
    is_held = context.votes.details.has_held_down_vote
    voted_down = {endpoint.address for endpoint, index in checks if downs[index] or is_held(index)}
    return voted_down.union(context.last_seen_down)


def _uncompared_addresses(health: BalancerHealth, context: EvaluationContext) -> set[str]:
    """Return the addresses with a check that has no majority without its `UNCOMPARED` votes."""
    votes = context.votes
    return {
        endpoint.address
        for endpoint, index in zip(health.lb.endpoints, health.indexes, strict=True)
        if (uncompared := votes.details.uncompared_votes(index))
        if 2 * (votes.ups[index] - uncompared.count(UP)) <= votes.voter_count(index)
    }


def _working_since_mono(
    address: str,
    stored_due_mono: float,
    suspect_addrs: set[str],
    health: BalancerHealth,
    context: EvaluationContext,
) -> float:
    """Return since when a serving IPv4 address has been healthy without a failure, or inf.

    Unknown health interrupts nothing. Nor does a restart once the guarantee's deadline is running.
    However, an unknown address proves nothing while there is a sign that it has failed too.
    """
    damper = health.dampers[address]
    if damper.state != "up" and address in suspect_addrs:
        return math.inf
    since_mono = max(damper.up_since_mono or context.started_mono, damper.healthy_since_mono)
    failed_mono = max([damper.recovered_mono or -math.inf, *damper.failures_mono])
    return min(since_mono, stored_due_mono) if failed_mono < stored_due_mono else since_mono
