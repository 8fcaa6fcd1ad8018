"""Lets the names of a group (`selection/groups.py`) share the costly results of planning.

These are the request to the guard and the wording of the change. Within one pass, the first
difference with a given `PlanKey` computes them for all others, in whichever zone.

Each name is still compared with its own records, passes every rule in `holds.py` and is counted by
the guard. The addresses and the TTL that are written never come from another name.

The key must have everything that `to_withdrawal` and `explain_update` read, apart from the settings
and the group's state. `tests/decide/selection/test_groups.py` fails if a part of it is left out.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import NamedTuple

from dnslb.decide.changes.record_diff import RRsetDifference
from dnslb.decide.guard.withdrawal_guard import Withdrawal
from dnslb.decide.state.write_ahead import WriteAheadState
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.dns.records import ChangeCause, rrsets_at
from dnslb.model.explanation import Explanation


class PlanKey(NamedTuple):
    """The inputs of an RRset's plan, apart from those that are the same for the whole pass."""

    group: Hashable
    """The `Balancer.shared_state`, which stands for the configuration and the evaluation."""
    difference: Hashable
    """The RRset as it is and as it should be, and the addresses in the name's other RRset."""
    ownership: Hashable
    holds: Hashable
    """The exempt addresses. An RRset with held withdrawals shares nothing, as its hold may end."""
    causing_overrides: Hashable
    declaration: Hashable
    """Whether a team has declared the name, and which addresses it has given a new path."""
    explanation: Hashable
    """That of the selection, which may name one of the name's own checks."""


class Wording(NamedTuple):
    """The fields of an `RRsetChange` that say why it is made."""

    reason: str
    cause: ChangeCause
    explanation: Explanation


@dataclass(slots=True)
class SharedPlan:
    """The results for one `PlanKey`. Each is None until a name needs it."""

    withdrawal: Withdrawal | None = None
    wording: Wording | None = None
    """That of the whole difference, without any addresses that a hold keeps."""


class SharedPlans:
    """The shared plans of one pass."""

    def __init__(self) -> None:
        self._by_key: dict[PlanKey, SharedPlan] = {}

    def find(
        self,
        diff: RRsetDifference,
        exempt: frozenset[str],
        zone: ZoneState,
        decisions: WriteAheadState,
    ) -> SharedPlan:
        """Return the plan that a difference shares with the equal ones of its group."""
        if diff.balancer.shared_state is None:
            return SharedPlan()
        key = self.key_of(diff, exempt, zone, decisions)
        if (plan := self._by_key.get(key)) is None:
            plan = self._by_key[key] = SharedPlan()
        return plan

    def key_of(
        self,
        diff: RRsetDifference,
        exempt: frozenset[str],
        zone: ZoneState,
        decisions: WriteAheadState,
    ) -> PlanKey:
        balancer, rrset = diff.balancer, diff.rrset
        lb = balancer.lb
        published = [r.values for r in rrsets_at(zone.records.rrsets, lb.name, lb.rtypes)]
        new_path_addrs = None
        if lb.table:
            new_path_addrs = frozenset(decisions.metadata.changed_path_addrs(lb.name))
        return PlanKey(
            group=balancer.shared_state,
            difference=(rrset and (rrset.ttl, rrset.values), diff.ttl, diff.wanted, *published),
            ownership=(diff.ownership, diff.owned and diff.owned.possible_values),
            holds=(exempt, decisions.guard.episode(diff.key) and diff.key),
            causing_overrides=_causing_overrides(diff),
            declaration=new_path_addrs,
            explanation=balancer.lazy_view and balancer.lazy_view.common.explanation,
        )


def _causing_overrides(diff: RRsetDifference) -> Hashable:
    """Return the active and the ended override of each address that is added or withdrawn."""
    active, ended = diff.balancer.overrides.active, diff.balancer.overrides.ended
    if not (active or ended):
        return frozenset()
    addresses = set(diff.before).symmetric_difference(diff.wanted)
    return frozenset((a, active.get(a), ended.get(a)) for a in addresses & {*active, *ended})
