"""Reduces a refused change to the part that the provider is most likely to accept.

A provider refuses a write as a whole, although the cause is often one new address or the TTL. The
rest of the change, above all its withdrawals, must not wait for that part.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from math import ceil

from dnslb.api.legacy_text import change_reason
from dnslb.model.dns.records import RRset, RRsetChange
from dnslb.model.explanation import format_explanation

type IsEnough = Callable[[Sequence[RRsetChange]], bool]
"""Returns whether a name has enough addresses in DNS after these changes to it."""


def reduce_changes(
    changes: Sequence[RRsetChange], refusals: Counter[str], has_enough_addresses: IsEnough
) -> list[RRsetChange]:
    """Return the part of one name's ``changes`` to try next.

    ``refusals`` counts the refused writes that added each address. The part has all withdrawals,
    and no addition if the name can do without. Otherwise it has the additions that were refused
    least often, and each refusal halves their number. It never deletes an RRset that ``changes``
    keep, because the clients of that IP version would get no address.
    """
    additions = sorted((address for c in changes for address in c.added), key=refusals.__getitem__)
    if not additions:
        return [_limit_additions(change, ()) for change in changes]
    min_refusals = refusals[additions[0]]
    least_refused_count = sum(refusals[address] == min_refusals for address in additions)
    min_count = ceil(least_refused_count / 2 ** min(min_refusals, 20))
    addition_counts = list(range(min_count, len(additions)))
    has_withdrawals = any(change.withdrawals for change in changes)
    if has_withdrawals:
        addition_counts.insert(0, 0)
    for count in addition_counts:
        partial_changes = _nonempty_parts(changes, additions[:count])
        if partial_changes and (not has_withdrawals or has_enough_addresses(partial_changes)):
            return partial_changes
    return [_limit_additions(change, additions) for change in changes]


def _nonempty_parts(
    changes: Sequence[RRsetChange], allowed_addresses: Sequence[str]
) -> list[RRsetChange]:
    """Return ``changes`` adding only ``allowed_addresses``; none if that empties an RRset."""
    parts = [_limit_additions(change, allowed_addresses) for change in changes]
    parts = [part for part in parts if part.added or part.withdrawals]
    return parts if all(part.after is None or part.after.values for part in parts) else []


def _limit_additions(change: RRsetChange, allowed_addresses: Sequence[str]) -> RRsetChange:
    """Return ``change`` adding only ``allowed_addresses``. A change of addresses keeps its TTL."""
    if change.after is None:
        return change
    held_addrs = set(change.added).difference(allowed_addresses)
    changes_addresses = change.withdrawals or change.added
    ttl = change.before.ttl if change.before and changes_addresses else change.after.ttl
    new_rrset = RRset(change.key, ttl, tuple(v for v in change.after.values if v not in held_addrs))
    if new_rrset == change.after:
        return change
    subchange = replace(change, after=new_rrset)
    reason = format_explanation(change.explanation)
    return replace(subchange, reason=change_reason(subchange.added, subchange.withdrawals, reason))
