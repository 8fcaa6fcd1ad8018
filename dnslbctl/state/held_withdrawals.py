"""Selects held withdrawals, and describes what deciding on many held changes does. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING

from dnslb.api.approval_advice import IDS_PER_COMMAND_MAX
from dnslb.api.text import join_limited
from dnslbctl.text.output import address_list, count, sanitize

if TYPE_CHECKING:
    from dnslb.api import messages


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
    size = IDS_PER_COMMAND_MAX
    return [list(ids[start : start + size]) for start in range(0, len(ids), size)]


def describe_effects(changes: Iterable[messages.Change]) -> list[tuple[str, str]]:
    """Return each distinct effect of the changes, with the first few names that it applies to."""
    names_by_effect: dict[tuple[tuple[str, ...], ...], list[str]] = {}
    for change in changes:
        effect = (tuple(sorted(removed_addresses(change))), tuple(sorted(change["after"])))
        names_by_effect.setdefault(effect, []).append(change["name"])
    descriptions = []
    for (removed, remaining), names in names_by_effect.items():
        action = f"withdraw {address_list(removed)} from" if removed else "update"
        result = f"leaving {address_list(remaining, 3)}" if remaining else "deleting the record"
        text = f"{action} {count(len(names), 'name')}, {result}"
        descriptions.append((text, sanitize(join_limited(sorted(names), 2))))
    return descriptions
