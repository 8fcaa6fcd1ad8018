"""The oracles' rules for the A record of a dual-stack name (`keep_ipv4` in rule 4.3)."""

from collections.abc import Mapping

from tests.generated.ground_truth import LONG_AGO, NEVER, Balancer, ServerEntry
from tests.generated.scenario import record_type


def ipv4_replaced_from(
    balancer: Balancer, required_from: Mapping[str, float], kept_priority: int | None = None
) -> float:
    """Return from when a name certainly needs no last resort in its A record.

    An address of ``kept_priority`` must also leave once another priority serves.
    Row: "no IPv4 address is healthy".
    """
    entries = balancer.listed_entries
    if all(entry.is_ipv4 for entry in entries):
        return LONG_AGO
    priorities = {entry.priority for entry in entries if entry.is_ipv4}
    if kept_priority is not None:
        priorities &= {kept_priority}
    replacements = (e for e in entries if e.is_ipv4 or e.priority not in priorities)
    return min((required_from.get(e.value, NEVER) for e in replacements), default=NEVER)


def may_delete_a_record(
    balancer: Balancer, old_values: set[str], forbidden_from: Mapping[str, float], since: float
) -> bool:
    """Return whether the manual has allowed deleting the A record at any time after ``since``."""
    if balancer.name.when_all_down == "none":
        return True
    entries = balancer.entries_by_server.values()
    in_service = [entry for entry in entries if entry.is_ipv4 and not _was_excluded(entry, since)]
    excluded_values = {entry.value for entry in entries if _was_excluded(entry, since)}
    if "A" not in map(record_type, old_values - excluded_values):
        return True
    priorities = {entry.priority for entry in in_service if _was_listed(entry, since)}
    return any(
        entry.priority not in priorities or not _was_listed(entry, since)
        for entry in entries
        if not entry.is_ipv4 and forbidden_from[entry.value] > since
    )


def _was_excluded(entry: ServerEntry, since: float) -> bool:
    """Return whether an address may have been drained or forced down after ``since``."""
    is_excluded = entry.override_kind in ("drain", "force-down") or entry.is_cordoned
    return is_excluded or max(entry.override_changed_at, entry.cordon_changed_at) > since


def _was_listed(entry: ServerEntry, since: float) -> bool:
    """Return whether an address has been listed all the time after ``since``."""
    return entry.is_listed and entry.listing_changed_at < since
