"""Selects held withdrawals, and describes what deciding on many held changes does. No I/O."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import batched

from dnslb.api.approval_advice import IDS_PER_COMMAND_MAX
from dnslb.api.server_names import (
    group_by_server,
    server_list,
)
from dnslb.api.text import join_limited
from dnslbctl.text.output import count, sanitize
lazy from dnslb.api import messages


def removed_addresses(*changes: messages.Change) -> set[str]:
    return {a for change in changes for a in set(change["before"]).difference(change["after"])}


def held_withdrawals(
    changes: Iterable[messages.Change], addresses: Collection[str] | None = None
) -> list[messages.Change]:
    """Return the changes that the withdrawal limit holds, or those for any of ``addresses``."""
    return [
        change
        for change in changes
        if change.get("hold") == "withdrawal"
        if addresses is None or not removed_addresses(change).isdisjoint(addresses)
    ]


def allows_bulk_approval(change: messages.Change) -> bool:
    """Return whether ``--withdrawals`` covers a change: it deletes no record, nor was rejected."""
    is_withdrawal = change.get("hold") == "withdrawal"
    return is_withdrawal and bool(change["after"]) and not change.get("rejected")


def id_batches(ids: Sequence[str]) -> list[list[str]]:
    """Split ids into as many requests as the control API needs."""
    return [list(batch) for batch in batched(ids, IDS_PER_COMMAND_MAX, strict=False)]


def describe_effects(
    changes: Iterable[messages.Change], server_by_address: Mapping[str, str]
) -> list[tuple[str, str]]:
    """Return each distinct effect of the changes, with the first few names that it applies to."""
    changes_by_effect: dict[object, list[messages.Change]] = {}
    for change in changes:
        sides = (removed_addresses(change), change["after"])
        effect = tuple(frozenset(group_by_server(side, server_by_address)) for side in sides)
        changes_by_effect.setdefault(effect, []).append(change)
    descriptions = []
    for group in changes_by_effect.values():
        names = sorted({change["name"] for change in group})
        action = "update"
        if removed := sorted(removed_addresses(*group)):
            action = f"withdraw {server_list(removed, server_by_address, len(removed))} from"
        result = "deleting the record"
        if remaining := sorted({address for change in group for address in change["after"]}):
            result = f"leaving {server_list(remaining, server_by_address, 3)}"
        text = f"{action} {count(len(names), 'name')}, {result}"
        descriptions.append((sanitize(text), sanitize(join_limited(names, 2))))
    return descriptions
