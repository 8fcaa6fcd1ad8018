"""Describes held changes: DNS changes that wait for an operator's approval, and why."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Literal, NamedTuple

from dnslb.decide.changes.record_diff import RRsetDifference, explain_difference
from dnslb.decide.guard.withdrawal_guard import HoldEpisode, Limit, failback_id, held_change_id
from dnslb.decide.status import explanations
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.cname import CNAME
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Cause, RRset, RRsetKey
from dnslb.model.dns.wildcards import Wildcard
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import OperatorState
from dnslb.model.views.status import ChangeView

HeldChangeKind = Literal[
    "withdrawal", "first-contact", "wildcard", "drift", "configuration", "return"
]
_CAUSES: Mapping[HeldChangeKind, Cause] = {"drift": "drift", "configuration": "configuration"}


class HeldChange(NamedTuple):
    """A DNS change that is held until an operator approves it."""

    kind: HeldChangeKind
    change: ChangeView
    """The DNS change that approving only this held change would make, with the reason why it is
    held.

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

    def to_view(self, created_wall: float) -> ChangeView:
        """Return the held change as it appears in the list of changes."""
        if self.dropped_by is None:
            # Reuse the existing view if its creation time is already correct. After a mass failure
            # there are thousands of held changes, and copying them is slow.
            is_dated = self.change.created_wall == created_wall
            return self.change if is_dated else replace(self.change, created_wall=created_wall)
        reason = f"{self.change.reason}; rejected by {self.dropped_by}"
        return replace(self.change, created_wall=created_wall, reason=reason, dropped=True)


def _build_held_change(
    kind: HeldChangeKind,
    id_: str,
    zone: str,
    key: RRsetKey,
    before: Iterable[str],
    after: Iterable[str],
    ttl: int,
    addresses: Iterable[str],
    sentence: str,
    since_wall: float = 0.0,
) -> HeldChange:
    """Build a held change. If ``since_wall`` is 0, its age counts from when it is first listed."""
    change = ChangeView(
        id=id_,
        zone=zone,
        key=key,
        before=tuple(sorted(before)),
        after=tuple(sorted(after)),
        ttl=ttl,
        reason=sentence,
        cause=_CAUSES.get(kind, "health"),
        state="held",
        created_wall=since_wall,
    )
    return HeldChange(kind, change, frozenset(addresses))


def held_for_ownership(zone: str, d: RRsetDifference, kind: HeldChangeKind) -> HeldChange:
    """Build the held change for an unmanaged or externally changed RRset."""
    shown = [*(f"- {v}" for v in d.before), *(f"+ {v}" for v in d.wanted), f"ttl {d.ttl}"]
    before, wanted = explanations.join_limited(d.before), explanations.join_limited(d.wanted)
    would = f"approval would set it to {wanted}"
    if d.existing is not None and d.before == d.wanted:
        would = f"approval would change only its TTL, from {d.existing.ttl} to {d.ttl} s"
    if not d.wanted:
        family = "IPv6" if d.key.rtype == "AAAA" else "IPv4"
        would = f"approval would delete it, because dnslb has no {family} address to publish"
    if kind == "first-contact":
        sentence = (
            f"{d.key} ({before}) is an existing record that dnslb does not manage yet; {would}"
        )
    else:
        edited = explanations.describe_external_edit(d.before, d.wanted)
        sentence = f"{d.key} was changed outside dnslb{edited}; {would}"
    id_ = held_change_id(kind, zone, d.key, shown, 0)
    return _build_held_change(
        kind, id_, zone, d.key, d.before, d.wanted, d.ttl, d.withdrawn, sentence
    )


def held_for_wildcard(
    zone: str, different: Sequence[RRsetDifference], wildcard: Wildcard
) -> HeldChange:
    """Build the held change for a name's first records, which shadow ``wildcard``."""
    key, ttl = different[0].key, different[0].ttl
    name, wanted = plain_name(key.name), [value for d in different for value in d.wanted]
    branch = wildcard.branch(name)
    others = f"names below {name}" if branch == name else f"{branch} and other names below it"
    sentence = (
        f"{key.name} is currently answered by the wildcard {wildcard.owner}; its own record "
        f"({explanations.join_limited(wanted)}) would override the wildcard, and {others} would "
        "stop resolving"
    )
    if lost := wildcard.lost_rtypes(d.key.rtype for d in different):
        sentence += f". The name would lose its {', '.join(lost)} records"
    shown = [wildcard.owner, *wildcard.rtypes, *(f"+ {value}" for value in wanted)]
    id_ = held_change_id("wildcard", zone, RRsetKey(key.name, ""), shown, 0)
    return _build_held_change("wildcard", id_, zone, key, (), wanted, ttl, (), sentence)


def held_for_withdrawal_limit(
    zone: str, d: RRsetDifference, kept: frozenset[str], episode: HoldEpisode, now: Now
) -> HeldChange:
    """Build the held change for the addresses in ``kept``, which exceed the withdrawal limit."""
    id_ = held_change_id("withdrawal", zone, d.key, kept, episode.number)
    addresses = sorted(kept)
    sentence = (
        f"withdrawing {explanations.join_limited(addresses)} from {d.key} exceeds the "
        f"{_describe_limit(episode.limit)} and needs approval; "
        f"{explain_difference(d, (), addresses)}"
    )
    before, after = kept.union(d.wanted), set(d.wanted) - kept
    if d.key.rtype == CNAME:
        before = kept
    since_wall = now.wall - (now.mono - episode.since_mono)
    return _build_held_change(
        "withdrawal", id_, zone, d.key, before, after, d.ttl, kept, sentence, since_wall
    )


def _describe_limit(limit: Limit | None) -> str:
    """Name the withdrawal limit, with its numbers unless the hold predates this leader."""
    if limit is None:
        return "withdrawal limit"
    key = "max-withdraw-total" if limit.is_global else "max-withdraw"
    per = "minute" if limit.window_s == 60 else f"{limit.window_s:g} s"
    return f"withdrawal limit ({key} = {limit.share * 100:g}% per {per})"


def held_for_failback(
    zone: str, lb: LoadBalancer, address: str, existing: RRset | None
) -> HeldChange:
    """Build the held change for a recovered address that awaits manual failback."""
    id_, key = failback_id(lb.name, address), RRsetKey(lb.name, rtype_of(address))
    before = existing.values if existing else ()
    sentence = explanations.describe_pending_failback([f"{address.removesuffix('.')} of {lb.name}"])
    after = {address} if key.rtype == CNAME else {*before, address}
    return _build_held_change(
        "return", id_, zone, key, before, after, lb.policy.ttl, (address,), sentence
    )


def held_for_configuration(
    zone: str, parts: Sequence[tuple[RRsetDifference, RRsetDifference]]
) -> HeldChange:
    """Build the held change for a name that this leader's configuration would change.

    This applies when that configuration differs from the cluster's active one. The change covers
    both address families. ``parts`` has a pair for each RRset: the part of the difference that
    needs no approval, and the whole difference.
    """
    flowing = {value for part, _ in parts for value in part.wanted}
    wanted = {value for _, whole in parts for value in whole.wanted}
    key, ttl = parts[0][1].key, parts[0][1].ttl
    gone, new = sorted(flowing - wanted), sorted(wanted - flowing)
    shown = [*(f"- {value}" for value in gone), *(f"+ {value}" for value in new)]
    would = [f"withdraw {explanations.join_limited(gone)}"] * bool(gone) + [
        f"add {explanations.join_limited(new)}"
    ] * bool(new)
    if any(part.ttl != whole.ttl for part, whole in parts):
        shown.append(f"ttl {ttl}")
        would.append(f"set the TTL to {ttl}")
    effects = " and ".join(would) if len(would) < 3 else f"{would[0]}, {would[1]} and {would[2]}"
    sentence = (
        f"the leader's new configuration of {key.name} would {effects}, but not all "
        "Raft voters have that configuration yet"
    )
    id_ = held_change_id("configuration", zone, RRsetKey(key.name, ""), shown, 0)
    return _build_held_change(
        "configuration", id_, zone, key, flowing, wanted, ttl, (*gone, *new), sentence
    )


def mark_rejected(questions: Iterable[HeldChange], operator: OperatorState) -> list[HeldChange]:
    """Return the held changes, with ``dropped_by`` set on those that an operator rejected."""
    dropped = operator.dropped
    return [
        question._replace(dropped_by=dropped[question.id].by)
        if question.id in dropped
        else question
        for question in questions
    ]
