"""The oracles' rules for the AAAA record of a dual-stack name (`keep_ipv6` in rule 4.3)."""

from collections.abc import Mapping

from tests.generated.ground_truth import LONG_AGO, NEVER, Balancer, GroundTruth, ServerEntry

LAST_IPV6_WAIT_S = 15
"""Row: "the last IPv6 addresses wait"."""


def may_wait_until(
    balancer: Balancer, entry: ServerEntry, required_from: Mapping[str, float]
) -> float:
    """Return from when an address is certainly not one of the last IPv6 ones, which wait."""
    entries = balancer.listed_entries
    has_ipv4_peer = any(e.is_ipv4 and e.priority == entry.priority for e in entries)
    targets = dual_stack_targets(balancer, entry)
    if entry.is_ipv4 or not entry.is_listed or not (has_ipv4_peer or targets):
        return LONG_AGO
    if entry.override_kind in ("drain", "force-down"):
        return entry.override_changed_at + 1
    waiting_priorities = {entry.priority, *targets}
    replacements = (e for e in entries if not e.is_ipv4 or e.priority not in waiting_priorities)
    peers = (e for e in replacements if e is not entry)
    return min((required_from.get(e.value, NEVER) for e in peers), default=NEVER)


def dual_stack_targets(balancer: Balancer, entry: ServerEntry) -> set[int]:
    """Return the priorities, other than the entry's, that have listed both address families."""
    others = [e for e in balancer.entries_by_server.values() if e.priority != entry.priority]
    return {e.priority for e in others if e.is_ipv4} & {e.priority for e in others if not e.is_ipv4}


def must_keep_aaaa_record(
    truth: GroundTruth, balancer: Balancer, old_values: set[str], serving_values: set[str]
) -> bool:
    """Return whether an IPv6 address has just failed for the first time, beside a serving IPv4."""
    entries = balancer.listed_entries
    priorities = {e.priority for e in entries if e.is_ipv4 and e.value in serving_values}
    return any(
        truth.servers[entry.server].failure_count == 1
        and truth.majority_result(balancer.name.check, entry.server) is False
        and truth.now() < truth.servers[entry.server].changed_at + LAST_IPV6_WAIT_S
        for entry in entries
        if not entry.is_ipv4 and entry.value in old_values and entry.priority in priorities
        if _is_untouched(entry)
        if not truth.servers[entry.server].error_percent  # One that keeps failing need not wait.
    )


def is_ipv4_failing_too(
    balancer: Balancer, old_values: set[str], down_from: Mapping[str, float], since: float
) -> bool:
    """Return whether all IPv4 checks fail, so that nothing can justify deleting the AAAA record."""
    name = balancer.name
    entries = balancer.entries_by_server.values()
    if name.when_all_down in ("none", "fallback") or old_values - {e.value for e in entries}:
        return False
    if any(entry.priority or not _is_untouched(entry) for entry in entries):
        return False
    return all(
        down_from.get(e.value, NEVER) - name.down_after < since for e in entries if e.is_ipv4
    )


def _is_untouched(entry: ServerEntry) -> bool:
    changes = entry.override_changed_at, entry.cordon_changed_at, entry.listing_changed_at
    return max(changes) == LONG_AGO
