"""Lets a CNAME stay with a target that dnslb itself fails over to a standby (`votes.md` 4.18).

The CNAME's check resolves the target, so it uses the failed address until that has expired from the
caches. Its failure is therefore ignored while the target's standby passes:

- for `TARGET_FAILOVER_S` after it began, since either name's checks may be the first to fail;
- for one TTL after dnslb has withdrawn the target's primary.

Meanwhile the failure counts as an up vote, for the watchdog too. These times include `down-after`.
"""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence

from dnslb.decide.guard.total_outages import OutageTracker
from dnslb.decide.health.failure_clocks import address_states
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.balancer import Balancer
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.grouping import group_by
from dnslb.model.names import plain_name
from dnslb.model.votes.health import DOWN, UP

TARGET_FAILOVER_S = 30.0
"""The time allowed for the target's own failover."""
_CACHE_MARGIN_S = 15.0
"""The time allowed beyond the TTL, for the name servers, the agent's own cache and `rise`."""
_RECHECK_S = 1.0
"""How often the standby is looked at meanwhile. Its votes cause no evaluation of the CNAME."""


class ManagedTargets:
    """The CNAME targets that are load balancers with a standby, and their excused failures."""

    def __init__(self) -> None:
        # By the name of a CNAME and then by its target, the load balancers that serve that target.
        self._balancers_by_name: dict[str, dict[str, Sequence[Balancer]]] = {}
        # By the name of a CNAME and then by its target, when the current failure began.
        self._failed_mono_by_name: dict[str, dict[str, float]] = {}

    def configure(self, balancers: Collection[Balancer]) -> None:
        """Find the targets that one of ``balancers`` serves, possibly as a wildcard."""
        cnames = [balancer.lb for balancer in balancers if balancer.lb.policy.is_cname]
        by_name = group_by(balancers, lambda b: plain_name(b.lb.name)) if cnames else {}
        self._balancers_by_name = {
            lb.name: targets for lb in cnames if (targets := _managed_targets(lb, by_name))
        }
        for name in self._failed_mono_by_name.keys() - self._balancers_by_name.keys():
            del self._failed_mono_by_name[name]

    def excuse_failures(
        self,
        balancer: Balancer,
        eligible_targets: Collection[str],
        tally: VoteTally,
        outages: OutageTracker,
        now_mono: float,
    ) -> float:
        """Set `BalancerHealth.excused_indexes`, and return when to do so again.

        ``eligible_targets`` are those that are in DNS, and whose failure has not taken effect.
        """
        lb, health = balancer.lb, balancer.health
        health.excused_indexes = ()
        if (targets := self._balancers_by_name.get(lb.name)) is None:
            return math.inf
        old_times = self._failed_mono_by_name.get(lb.name, {})
        times = self._failed_mono_by_name[lb.name] = {}
        for endpoint, index in zip(lb.endpoints, health.own_indexes, strict=True):
            target = endpoint.address
            if target not in targets or target not in eligible_targets:
                continue
            # A check that connects to another host does not use the cached address.
            if endpoint.monitor.host != target or not _has_failed(index, tally):
                continue
            failed_mono = times[target] = old_times.get(target, now_mono)
            until_mono = max(
                _excused_until(b, failed_mono, tally, outages) for b in targets[target]
            )
            if now_mono + lb.policy.down_after_s < until_mono:
                health.excused_indexes += (index,)
        return now_mono + _RECHECK_S if times else math.inf


def _managed_targets(
    lb: LoadBalancer, balancers_by_name: Mapping[str, Sequence[Balancer]]
) -> dict[str, Sequence[Balancer]]:
    """Return each managed target's load balancers at all providers, or those of its wildcard."""
    targets: dict[str, Sequence[Balancer]] = {}
    for target in lb.addresses:
        name = target.removesuffix(".")
        wildcard = f"*.{name.partition('.')[2]}"
        if balancers := balancers_by_name.get(name) or balancers_by_name.get(wildcard):
            targets[target] = balancers
    return targets


def _has_failed(index: int, tally: VoteTally) -> bool:
    """Return whether a check is down, although its target resolves."""
    reason = tally.details.down_reason(index) if tally.states[index] == DOWN else None
    return reason is not None and reason.kind != "unresolved"


def _excused_until(
    target: Balancer, failed_mono: float, tally: VoteTally, outages: OutageTracker
) -> float:
    """Return until when the failover of ``target`` may explain a failure; -inf if it cannot."""
    lb = target.lb
    states = address_states(lb.endpoints, [tally.states[i] for i in target.health.own_indexes])
    passing = [
        e for e in lb.endpoints if states[e.address] == UP and e.address not in target.excluded
    ]
    standby_priority = max((endpoint.priority for endpoint in passing), default=-math.inf)
    primaries = {e.address for e in lb.endpoints if e.priority < standby_priority}
    if not primaries:
        return -math.inf
    ttl_s = (target.view.ttl if target.view else lb.policy.ttl) + _CACHE_MARGIN_S
    withdrawn_mono = max(_withdrawal_times(lb.name, primaries, outages), default=-math.inf)
    return max(failed_mono + TARGET_FAILOVER_S, withdrawn_mono + ttl_s)


def _withdrawal_times(name: str, addresses: Iterable[str], outages: OutageTracker) -> list[float]:
    failures = outages.failures_of(name)
    times = failures.addresses if failures else {}
    return [times[address] for address in addresses if address in times]
