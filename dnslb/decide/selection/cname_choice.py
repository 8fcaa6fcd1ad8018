"""Chooses the one target that a CNAME load balancer should publish (`safety.md` 4.3).

The record changes only to a target that is known to be healthy, so it is never emptied.
"""

from __future__ import annotations

from collections.abc import Sequence

from dnslb.decide.health.votes import VoteCount
from dnslb.decide.selection.desired import (
    HOW_SPARE_IS_PUBLISHED,
    AddressCandidate,
    AddressHistory,
    DesiredAddresses,
    describe_counts,
    describe_unknown,
)
from dnslb.decide.status.explanations import join_limited
from dnslb.model.votes.health import DOWN, UNKNOWN


def choose_target(
    candidates: Sequence[AddressCandidate], published: Sequence[str], past: AddressHistory
) -> DesiredAddresses:
    """Return the healthy target with the best priority, preferring the published one among equals.

    If the health of the published target is unknown, it is replaced only by a healthy target with a
    better priority.
    """
    healthy = [c for c in candidates if c.lives]
    head = describe_counts(candidates, "target", "targets")
    if not healthy:
        return _keep_record(head, candidates, tuple(published), past)
    able = [c for c in candidates if c.lives or (c.unsure and c.published)]
    best = min(able, key=lambda c: (c.priority, not c.published))
    target = best.address.removesuffix(".")
    if best.unsure:
        sentence = f"{head}; {target} stays in DNS while its health is unknown"
        return DesiredAddresses((best.address,), "verdict", sentence)
    if past.removed and (waiting := _await_replacement(candidates, best.priority, past)):
        return waiting
    why = "is the only available target"
    if any(c is not best and c.priority == best.priority for c in healthy):
        why = "is already published and still healthy" if best.published else "is listed first"
    elif len(healthy) > 1:
        why = f"has the best priority ({best.priority}) of the available targets"
    elif best.spare:
        how = HOW_SPARE_IS_PUBLISHED[best.spare]
        why = f"is published {how}, because no other target is available"
    return DesiredAddresses((best.address,), "verdict", f"{head}; {target} {why}")


def target_resolves(votes: VoteCount, indexes: Sequence[int]) -> bool | None:
    """Return whether the votes on these monitors show that their target resolves.

    Returns None if the health of all of them is unknown.
    """
    reasons = (votes.details.why_down(i) for i in indexes if votes.states[i] == DOWN)
    if any(reason is not None and reason.kind == "unresolved" for reason in reasons):
        return False
    return None if all(votes.states[i] == UNKNOWN for i in indexes) else True


def _keep_record(
    head: str,
    candidates: Sequence[AddressCandidate],
    published: tuple[str, ...],
    past: AddressHistory,
) -> DesiredAddresses:
    """Leave DNS unchanged, because no target is known to be healthy."""
    effect = "the current record is kept" if published else "DNS is unchanged"
    if past.missing or any(c.unsure for c in candidates):
        why = describe_unknown(candidates, past, "target", "targets", effect)
        return DesiredAddresses(published, "unknown", why)
    return DesiredAddresses(published, "keep", f"{head}, so {effect}")


def _await_replacement(
    candidates: Sequence[AddressCandidate], healthy_priority: int, past: AddressHistory
) -> DesiredAddresses | None:
    """Keep a target that was removed from the configuration until its replacement is checked.

    Otherwise a standby would be published briefly. ``healthy_priority`` is the best priority among
    the healthy targets. Returns None if no new, unchecked target has a better priority than that.
    """
    new = [c for c in candidates if c.address in past.new and c.unsure]
    targets = tuple(c.address for c in new if c.priority < healthy_priority)
    sources = [place for place, priority in past.missing.items() if priority < healthy_priority]
    if not (targets or sources):
        return None
    sentence = (
        f"{join_limited(past.removed[:1])} is no longer configured, but stays in DNS until the "
        f"health of {join_limited([*targets, *sources])} is known"
    )
    return DesiredAddresses(past.removed, "replacement", sentence, targets)
