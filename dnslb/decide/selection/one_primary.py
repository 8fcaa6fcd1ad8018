"""Keeps a second Redis primary out of a name with ``role = "primary"`` (`votes.md` 4.17).

Until Sentinel demotes it, a former primary acknowledges writes that will be lost. It does so after
a restart, and during a planned switchover. The servers themselves report when they were promoted,
so every member, and a new process, arrives at the same choice.

A primary that has lost is *superseded*: it lacks its successor's writes, so it stays out of DNS
even if that one fails. This ends when it is seen as a replica, reports a new promotion, or is
forced up. It also ends when no server can still have those writes, because all others have
synchronized from it. If some have not, it is enough that the successor has done so without a
restart: someone has then undone the promotion, whereas a restart may only have read an outdated
configuration file. The leader stores the superseded addresses, and each evaluation starts from
those.

Each passing check reports the server's ``run_id``, and the replication offset at which that process
was promoted. Without a promotion, the published primaries stay, or else the first is chosen. No
primary is added while a published server has never had a result. A failed primary that a later
promotion replaces is superseded too.

Nodes of a Redis Cluster, and servers that refuse ``INFO``, take no part.

Only ``when-all-down = "all"`` publishes a superseded address. These addresses are stored with the
record, so a restart forgets them while ``when-all-down = "none"`` has deleted that.

Two primaries are both published if the operator forces the other one up, or if both are already in
DNS and neither was promoted. That pages at once.
"""

import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from dnslb.api.server_names import group_by_server
from dnslb.decide.health.addresses import BalancerHealth
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.candidates import AddressStates
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.history import missing_sources
from dnslb.decide.selection.inputs import AddressCandidate
from dnslb.model.checks.primary_claim import NOT_PROMOTED, PrimaryClaim, ReplicaIdentity
from dnslb.model.state.decision_rows import SupersededPrimary
from dnslb.model.votes.health import DOWN

CONFLICT_ALERT_S = 60.0
"""How long a name may have several primaries. Sentinel demotes one well within this time."""
_NO_CLAIM = PrimaryClaim("")


class PrimaryChooser:
    """Chooses among the primaries of one name, and times how long there have been several.

    Servers that make no `PrimaryClaim`, as the nodes of a Redis Cluster, take no part.
    """

    def __init__(self) -> None:
        self.lasting_conflict: tuple[str, ...] = ()
        """The addresses of all possible primaries, once there have been several for too long."""
        self.superseded: dict[str, SupersededPrimary] = {}
        """The addresses that have lost to another primary."""
        self.stale_primaries: tuple[str, ...] = ()
        """The addresses that would be healthy if they were not superseded."""
        # The last claim of each address, until it is seen as a replica.
        self._claims: dict[str, PrimaryClaim] = {}
        # The addresses whose check fails for another reason than their role.
        self._failed: set[str] = set()
        self._alert_mono = math.inf

    def apply(
        self,
        states: AddressStates,
        health: BalancerHealth,
        context: EvaluationContext,
    ) -> list[AddressCandidate]:
        """Return the candidates, with the primaries that must not be published as unhealthy."""
        overrides = zip(health.lb.endpoints, states.overrides, strict=False)
        forced = {e.address for e, entry in overrides if entry and entry.kind == "force-up"}
        replicas = self._update_claims(health, context.votes)
        candidates = states.candidates
        checked = {endpoint.address for endpoint in health.lb.endpoints if endpoint.monitor.role}
        checked.difference_update(states.followers)
        self.superseded = {
            row.address: row
            for row in context.superseded_primaries
            if row.address not in replicas and row.address not in forced
            if not self._has_regained_role(row, replicas.values())
        }
        if self.superseded and not missing_sources(health.lb):
            servers = group_by_server(checked, health.lb.server_by_address).values()
            self.superseded = {
                address: row
                for address, row in self.superseded.items()
                if address in checked and not self._is_followed_by_all(address, servers, replicas)
            }

        serving = [c for c in candidates if c.is_serving and c.address in checked]
        claimants = [c for c in serving if self._run_id(c.address)]
        # As after a restart, a published server that has no result yet may be the real primary.
        unchecked = [c for c in serving if c.state == "unknown" and not self._run_id(c.address)]
        eligible = [c for c in claimants if c.address not in self.superseded]
        winners = self._choose(eligible, may_add=not unchecked)
        losers = {c.address for c in claimants if self._run_id(c.address) not in winners} - forced
        # A tie is decided by what is in DNS, so it is not final until that is known.
        if winners and context.dns_addrs is not None:
            self._supersede(winners, losers, (self._failed & checked) - forced, context.dns_addrs)
        self.stale_primaries = tuple(sorted(losers.intersection(self.superseded)))

        run_ids = {self._run_id(c.address) for c in claimants}
        has_conflict = len(run_ids) > 1 or bool(losers and unchecked)
        self._time_conflict([*claimants, *unchecked] if has_conflict else (), context)
        losers |= {a for a, peers in states.followers.items() if losers.issuperset(peers)}
        return [
            _as_unhealthy(c) if c.address in losers and not c.is_excluded else c for c in candidates
        ]

    def rivals_among(self, addresses: Sequence[str]) -> tuple[str, ...]:
        """Return the primaries among ``addresses``, unless they are all the same server."""
        primaries = tuple(address for address in addresses if self._run_id(address))
        return primaries if len(set(map(self._run_id, primaries))) > 1 else ()

    def _run_id(self, address: str) -> str:
        """Return the run ID of a primary, also if its health has become unknown; otherwise ""."""
        return "" if address in self._failed else self._claims.get(address, _NO_CLAIM).run_id

    def _update_claims(
        self, health: BalancerHealth, votes: VoteTally
    ) -> dict[str, ReplicaIdentity | None]:
        """Read the claims and failures from the votes, and return the replicas by address."""
        claims: dict[str, PrimaryClaim] = {}
        replicas: dict[str, ReplicaIdentity | None] = {}
        failed, reporting = set(), set()
        for endpoint, index in zip(health.lb.endpoints, health.indexes, strict=True):
            address = endpoint.address
            if not endpoint.monitor.role:
                continue
            if address in self._claims:
                claims.setdefault(address, self._claims[address])
            parsed = map(PrimaryClaim.from_reason, votes.details.notices(index))
            if votes.states[index] == DOWN:
                reason = votes.details.down_reason(index)
                if reason is not None and reason.kind == "wrong-role":
                    replicas[address] = ReplicaIdentity.from_reason(reason)
                else:
                    failed.add(address)
            elif reported := Counter(claim for claim in parsed if claim is not None):
                claims[address] = max(reported, key=reported.__getitem__)
                reporting.add(address)
            elif address in self._failed:
                claims.pop(address, None)  # It may have restarted since that claim.
        replicas = {a: replica for a, replica in replicas.items() if a not in reporting}
        self._claims = {a: claim for a, claim in claims.items() if a not in replicas}
        self._failed = failed - reporting
        return replicas

    def _has_regained_role(
        self, row: SupersededPrimary, replicas: Collection[ReplicaIdentity | None]
    ) -> bool:
        """Return whether a superseded primary was promoted since, or its successor follows it."""
        if not self._run_id(row.address):
            return False
        claim = self._claims[row.address]
        is_new = (claim.run_id, claim.promotion_offset) != (row.run_id, row.promotion_offset)
        if is_new and claim.promotion_offset != NOT_PROMOTED:
            return True
        return ReplicaIdentity(row.successor_run_id, claim.replication_id) in replicas

    def _is_followed_by_all(
        self,
        address: str,
        servers: Collection[Sequence[str]],
        replicas: Mapping[str, ReplicaIdentity | None],
    ) -> bool:
        """Return whether an address is a primary from which all other servers have synchronized.

        ``servers`` has the addresses of each server. There must be another one, because a discovery
        source may omit the successor while it is down.
        """
        if not (run_id := self._run_id(address)):
            return False
        replication_id = self._claims[address].replication_id
        synchronized = {a for a, r in replicas.items() if r and r.replication_id == replication_id}
        others = [server for server in servers if run_id not in map(self._run_id, server)]
        return bool(others) and all(synchronized.intersection(server) for server in others)

    def _supersede(
        self,
        winners: Collection[str],
        losers: Collection[str],
        failed: Collection[str],
        published: Collection[str],
    ) -> None:
        """Record the primaries that the run IDs in ``winners`` have replaced.

        Only a later promotion replaces one that has ``failed``, because it may merely be stalled.
        """
        winning = {a: claim for a, claim in self._claims.items() if self._run_id(a) in winners}
        offset = max(claim.promotion_offset for claim in winning.values())
        for address in winning:
            self.superseded.pop(address, None)
        for address in losers:
            if self._claims[address].promotion_offset <= offset:
                self.superseded[address] = _row_of(address, self._claims[address])
        for address in failed:
            claim = self._claims.get(address, _NO_CLAIM)
            was_primary = address in self._claims or address in published
            if was_primary and claim.promotion_offset < offset:
                self.superseded.setdefault(address, _row_of(address, claim))
        self.superseded = {
            address: row._replace(successor_run_id=min(winners))
            for address, row in self.superseded.items()
        }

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


def _row_of(address: str, claim: PrimaryClaim) -> SupersededPrimary:
    return SupersededPrimary(address, claim.run_id, claim.promotion_offset)


def _as_unhealthy(candidate: AddressCandidate) -> AddressCandidate:
    return candidate._replace(
        state="unhealthy", inferred_failure="second-primary", last_healthy_mono=-math.inf
    )
