"""Reduces a refused change to the part that the provider is most likely to accept.

A provider refuses a write as a whole, although the cause is often one new address or the TTL. The
rest of the change, above all its withdrawals, must not wait for that part.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from math import ceil

from dnslb.api.legacy_text import change_reason, split_change_reason
from dnslb.model.dns.records import Change, RRset

IsEnough = Callable[[Sequence[Change]], bool]
"""Returns whether a name has enough addresses in DNS after these changes to it."""


def reduce_changes(
    changes: Sequence[Change], refusals: Counter[str], is_enough: IsEnough
) -> list[Change]:
    """Return the part of one name's ``changes`` to try next.

    ``refusals`` counts the refused writes that added each address. The part has all withdrawals,
    and no addition if the name can do without. Otherwise it has the additions that were refused
    least often, and each refusal halves their number. It never deletes an RRset that ``changes``
    keep, because the clients of that IP version would get no address.
    """
    additions = sorted((one for c in changes for one in c.added), key=refusals.__getitem__)
    if not additions:
        return [_with_additions(change, ()) for change in changes]
    least = refusals[additions[0]]
    likely = ceil(sum(refusals[one] == least for one in additions) / 2 ** min(least, 20))
    counts = range(likely, len(additions))
    withdraws = any(change.withdrawn for change in changes)
    for count in (0, *counts) if withdraws else counts:
        parts = _nonempty_parts(changes, additions[:count])
        if parts and (not withdraws or is_enough(parts)):
            return parts
    return list(changes)


def _nonempty_parts(changes: Sequence[Change], allowed: Sequence[str]) -> list[Change]:
    """Return ``changes`` with only the ``allowed`` additions; none if that empties an RRset."""
    parts = [_with_additions(change, allowed) for change in changes]
    parts = [part for part in parts if part.added or part.withdrawn]
    return parts if all(part.after is None or part.after.values for part in parts) else []


def _with_additions(change: Change, allowed: Sequence[str]) -> Change:
    """Return ``change`` with only the ``allowed`` additions; a withdrawal also keeps its TTL."""
    if change.after is None:
        return change
    omitted = set(change.added).difference(allowed)
    ttl = change.before.ttl if change.before and change.withdrawn else change.after.ttl
    after = RRset(change.key, ttl, tuple(v for v in change.after.values if v not in omitted))
    if after == change.after:
        return change
    part = replace(change, after=after)
    _, why = split_change_reason(change.reason)
    return replace(part, reason=change_reason(part.added, part.withdrawn, why))
