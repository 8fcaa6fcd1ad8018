"""Builds held changes: DNS changes that wait for an operator's approval, each with a stable id.

`holds.py` decides what is held. An id is a hash of what the operator is shown, so that an approval
does not apply to any other change. `held_ids.py` computes those that include a TTL.

The id of a held withdrawal also covers its *episode*, which is the period for which the addresses
have been held. An approval ends with the first write, with that episode, or after ten minutes
(`guard.md` 4.6). `rejection_expiry.py` decides when a rejection lapses.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal, NamedTuple

from dnslb.decide.changes import reasons
from dnslb.decide.changes.reasons import FormatReason
from dnslb.decide.changes.record_diff import RRsetDifference
from dnslb.decide.guard.withdrawal_guard import HoldEpisode, failback_id, held_change_id
from dnslb.decide.zones.zone import ZoneState
from dnslb.model.balancers.discovered_names import Tombstone
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.cname import CNAME
from dnslb.model.current_time import Now
from dnslb.model.dns.records import ChangeCause, RRset, RRsetKey
from dnslb.model.dns.wildcards import Wildcard
from dnslb.model.operator_commands import OperatorState
from dnslb.model.views.status import ChangeView

type HeldChangeKind = Literal[
    "withdrawal", "first-contact", "wildcard", "drift", "configuration", "return", "deletion"
]
"""Why a change is held. "first-contact" is an unmanaged record, and "return" a manual failback.

These spellings are part of change ids, stored rejections and alert kinds.
"""
_CAUSE_BY_KIND: Mapping[HeldChangeKind, ChangeCause] = {
    "drift": "drift",
    "configuration": "configuration",
    "deletion": "release",
}


class HeldChange(NamedTuple):
    """A DNS change that is held until an operator approves it."""

    kind: HeldChangeKind
    change: ChangeView
    """The change that approving only this one would make, with the reason why it is held.

    Its id is the argument for ``dnslbctl approve`` and ``dnslbctl drop``.
    """
    addresses: frozenset[str]
    """The addresses that the change is about."""
    dropped_by: str | None = None
    """The operator who rejected the change, if one did."""

    @property
    def id(self) -> str:
        return self.change.id

    @property
    def lb(self) -> str:
        return self.change.key.name


def _build_held_change(
    kind: HeldChangeKind,
    change_id: str,
    zone: str,
    key: RRsetKey,
    old_values: Iterable[str],
    new_values: Iterable[str],
    ttl: int,
    addresses: Iterable[str],
    reason: str,
    since_wall: float = 0.0,
) -> HeldChange:
    """Build a held change. If ``since_wall`` is 0, its age counts from when it is first listed."""
    change = ChangeView(
        id=change_id,
        zone=zone,
        key=key,
        before=tuple(sorted(old_values)),
        after=tuple(sorted(new_values)),
        ttl=ttl,
        reason=reason,
        cause=_CAUSE_BY_KIND.get(kind, "health"),
        state="held",
        created_wall=since_wall,
        hold=kind,
    )
    return HeldChange(kind, change, frozenset(addresses))


def held_for_ownership(
    kind: HeldChangeKind, change_id: str, zone: str, d: RRsetDifference, describe: FormatReason
) -> HeldChange:
    """Build the held change for an unmanaged or externally changed RRset."""
    text = describe(reasons.OwnershipHold(d))
    return _build_held_change(
        kind,
        change_id,
        zone,
        d.key,
        old_values=d.before,
        new_values=d.wanted,
        ttl=d.ttl,
        addresses=d.removals,
        reason=text,
    )


def held_for_whole_name(
    change_id: str,
    zone: str,
    diffs: Sequence[RRsetDifference],
    old_values: Sequence[str],
    describe: FormatReason,
) -> HeldChange:
    """Build the held change for a discovered name whose records are all unmanaged."""
    first = next((diff for diff in diffs if diff.rrset is not None), diffs[0])
    new_values = first.balancer.choice.addresses
    removals = set(old_values).difference(new_values)
    text = describe(reasons.WholeNameHold(first.key.name, old_values, new_values))
    return _build_held_change(
        "first-contact",
        change_id,
        zone,
        first.key,
        old_values=old_values,
        new_values=new_values,
        ttl=first.ttl,
        addresses=removals,
        reason=text,
    )


def held_for_wildcard(
    zone: str, diffs: Sequence[RRsetDifference], wildcard: Wildcard, describe: FormatReason
) -> HeldChange:
    """Build the held change for a name's first records, which shadow ``wildcard``."""
    key = diffs[0].key
    ttl = diffs[0].ttl
    new_values = [value for d in diffs for value in d.wanted]
    id_parts = [wildcard.owner, *wildcard.rtypes, *(f"+ {value}" for value in new_values)]
    change_id = held_change_id("wildcard", zone, RRsetKey(key.name, ""), id_parts, 0)
    text = describe(reasons.WildcardHold(diffs, wildcard))
    return _build_held_change(
        "wildcard",
        change_id,
        zone,
        key,
        old_values=(),
        new_values=new_values,
        ttl=ttl,
        addresses=(),
        reason=text,
    )


def withdrawal_id(zone: str, key: RRsetKey, addresses: frozenset[str], episode: HoldEpisode) -> str:
    """Return the id of the held change for addresses that exceed the withdrawal limit."""
    return held_change_id("withdrawal", zone, key, addresses, episode.sequence)


def held_for_withdrawal_limit(
    zone: str,
    d: RRsetDifference,
    addrs: frozenset[str],
    episode: HoldEpisode,
    now: Now,
    describe: FormatReason,
) -> HeldChange:
    """Build the held change for the addresses in ``addrs``, which exceed the withdrawal limit."""
    change_id = withdrawal_id(zone, d.key, addrs, episode)
    text = describe(reasons.LimitHold(d, sorted(addrs), episode.limit))
    old_ips = addrs if d.key.rtype == CNAME else addrs.union(d.wanted)
    new_ips = set(d.wanted) - addrs
    since_wall = now.wall - (now.mono - episode.since_mono)
    return _build_held_change(
        "withdrawal",
        change_id,
        zone,
        d.key,
        old_values=old_ips,
        new_values=new_ips,
        ttl=d.ttl,
        addresses=addrs,
        reason=text,
        since_wall=since_wall,
    )


def held_change_for_failback(
    zone: ZoneState, lb: LoadBalancer, address: str, describe: FormatReason
) -> HeldChange:
    """Build the held change for a recovered address that awaits manual failback."""
    change_id = failback_id(lb.name, address)
    key = RRsetKey(lb.name, rtype_of(address))
    old_values = rrset.values if (rrset := zone.records.rrsets.get(key)) else ()
    new_values = {address} if key.rtype == CNAME else {*old_values, address}
    text = describe(reasons.FailbackHold(lb.name, address))
    return _build_held_change(
        "return",
        change_id,
        zone.name,
        key,
        old_values=old_values,
        new_values=new_values,
        ttl=lb.policy.ttl,
        addresses=(address,),
        reason=text,
    )


def held_for_configuration(
    change_id: str,
    zone: str,
    diff_pairs: Sequence[tuple[RRsetDifference, RRsetDifference]],
    describe: FormatReason,
) -> HeldChange:
    """Build the held change for a name that only this leader's configuration would change.

    It covers both address families. ``diff_pairs`` has a pair for each RRset: the part of the
    difference that needs no approval, and the whole difference.
    """
    allowed = {value for allowed_diff, _ in diff_pairs for value in allowed_diff.wanted}
    wanted = {value for _, full_diff in diff_pairs for value in full_diff.wanted}
    key = diff_pairs[0][1].key
    ttl = diff_pairs[0][1].ttl
    withdrawals = sorted(allowed - wanted)
    new_ips = sorted(wanted - allowed)
    has_new_ttl = any(diff.ttl != full_diff.ttl for diff, full_diff in diff_pairs)
    reason = reasons.ConfigurationHold(key.name, withdrawals, new_ips, ttl if has_new_ttl else None)
    return _build_held_change(
        "configuration",
        change_id,
        zone,
        key,
        old_values=allowed,
        new_values=wanted,
        ttl=ttl,
        addresses=allowed ^ wanted,
        reason=describe(reason),
    )


def held_change_for_deletion(
    zone: str, rrsets: Sequence[RRset], tombstone: Tombstone, describe: FormatReason
) -> HeldChange:
    """Build the held change for the deletion of all ``rrsets`` of an undeclared name."""
    key = rrsets[0].key
    ttl = rrsets[0].ttl
    values = [v for rrset in rrsets for v in rrset.values]
    change_id = held_change_id("deletion", zone, RRsetKey(key.name, ""), (), tombstone.since_wall)
    text = describe(reasons.DeletionHold(key.name, tombstone.domain))
    return _build_held_change(
        "deletion",
        change_id,
        zone,
        key,
        old_values=values,
        new_values=(),
        ttl=ttl,
        addresses=values,
        reason=text,
    )


def mark_rejected(changes: Iterable[HeldChange], operator_state: OperatorState) -> list[HeldChange]:
    """Return the held changes, with ``dropped_by`` set on those that an operator rejected."""
    dropped = operator_state.rejections
    return [c._replace(dropped_by=dropped[c.id].by) if c.id in dropped else c for c in changes]
