"""Keeps a second Redis primary out of a name with ``role = "primary"`` (`votes.md` 4.17).

Until Sentinel demotes it, a former primary acknowledges writes that will be lost. It does so after
a restart, and during a planned switchover. The servers themselves report when they were promoted,
so every member, and a new process, arrives at the same choice.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence

from dnslb.decide.health.addresses import BalancerHealth
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.candidates import AddressStates
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.inputs import AddressCandidate
from dnslb.model.checks.primary_claim import PrimaryClaim
from dnslb.model.votes.health import DOWN

CONFLICT_ALERT_S = 60.0
"""How long a name may have several primaries. Sentinel demotes one well within this time."""


class PrimaryChooser:
    """Chooses among the primaries of one name, and times how long there have been several.

    Servers that make no `PrimaryClaim`, as the nodes of a Redis Cluster, take no part.
    """

    def __init__(self) -> None:
        self.lasting_conflict: tuple[str, ...] = ()
        """The addresses of all possible primaries, once there have been several for too long."""
        # The last claim of each address. It outlasts unknown health, but not a failure.
        self._claims: dict[str, PrimaryClaim] = {}
        self._alert_mono = math.inf

    def apply(
        self,
        states: AddressStates,
        health: BalancerHealth,
        context: EvaluationContext,
    ) -> list[AddressCandidate]:
        """Return the candidates, with the primaries that must not be published as unhealthy."""
        self._update_claims(health, context.votes)
        candidates = states.candidates
        checked = {endpoint.address for endpoint in health.lb.endpoints if endpoint.monitor.role}
        checked.difference_update(states.followers)
        serving = [c for c in candidates if c.is_serving and c.address in checked]
        claimants = [c for c in serving if c.address in self._claims]
        # As after a restart, a published server that has no result yet may be the real primary.
        unchecked = [c for c in serving if c.state == "unknown" and c.address not in self._claims]
        run_ids = {self._claims[c.address].run_id for c in claimants}
        winners = self._choose(claimants, may_add=not unchecked)
        losers = {c.address for c in claimants if self._claims[c.address].run_id not in winners}
        has_conflict = bool(losers) or len(run_ids) > 1
        self._time_conflict([*claimants, *unchecked] if has_conflict else (), context)
        overrides = zip(health.lb.endpoints, states.overrides, strict=False)
        losers -= {
            e.address for e, override in overrides if override and override.kind == "force-up"
        }
        losers |= {a for a, peers in states.followers.items() if losers.issuperset(peers)}
        return [
            _superseded(c) if c.address in losers and not c.is_excluded else c for c in candidates
        ]

    def _update_claims(self, health: BalancerHealth, votes: VoteTally) -> None:
        claims = {}
        for endpoint, index in zip(health.lb.endpoints, health.indexes, strict=True):
            if not endpoint.monitor.role or votes.states[index] == DOWN:
                continue
            parsed = map(PrimaryClaim.from_reason, votes.details.notices(index))
            if reported := Counter(claim for claim in parsed if claim is not None):
                claims[endpoint.address] = max(reported, key=reported.__getitem__)
            elif endpoint.address in self._claims:
                claims.setdefault(endpoint.address, self._claims[endpoint.address])
        self._claims = claims

    def _choose(self, claimants: Sequence[AddressCandidate], *, may_add: bool) -> set[str]:
        """Return the run IDs to publish: the last promoted, or else those that are in DNS.

        Several stay only if all are in DNS already, because withdrawing the real primary would lose
        every write.
        """
        claims = [self._claims[c.address] for c in claimants]
        published = {self._claims[c.address].run_id for c in claimants if c.is_in_dns}
        if not may_add:
            claims = [claim for claim in claims if claim.run_id in published]
        last_offset = max((claim.promotion_offset for claim in claims), default=None)
        latest = {claim.run_id for claim in claims if claim.promotion_offset == last_offset}
        by_priority = sorted(claimants, key=lambda c: c.priority)
        preferred = [i for c in by_priority if (i := self._claims[c.address].run_id) in latest]
        return latest & published or set(preferred[:1])

    def _time_conflict(
        self, primaries: Sequence[AddressCandidate], context: EvaluationContext
    ) -> None:
        alert_mono = min(self._alert_mono, context.now.mono + CONFLICT_ALERT_S)
        self._alert_mono = alert_mono if primaries else math.inf
        context.schedule_evaluation(self._alert_mono)
        is_overdue = context.now.mono >= self._alert_mono
        self.lasting_conflict = tuple(c.address for c in primaries) if is_overdue else ()


def _superseded(candidate: AddressCandidate) -> AddressCandidate:
    return candidate._replace(
        state="unhealthy", inferred_failure="second-primary", last_healthy_mono=-math.inf
    )
