"""The failures that dnslb must remember, although their addresses have no majority or no checks.

Only a majority for the address ends one, or ten minutes without checks (rule 4.15).
"""

from collections.abc import Mapping
from dataclasses import dataclass

from tests.generated.expectations import SLACK_S, PublicationBounds
from tests.generated.ground_truth import NEVER, ProviderCopy, ServerEntry
from tests.generated.oracle import Oracle

UNCHECKED_S_MAX = 600
STORE_S = 10
"""How long a leader may take to store a failure, with one retry."""
STORED_MAX = 250
STORED_PER_LAGGING_RRSET_MAX = 4


@dataclass
class _KnownFailure:
    timed_from: float
    """When the guarantee's deadline had certainly begun."""
    checked_at: float
    """When the address last had checks."""
    seen_at: float
    """When all running processes last had a majority against it."""
    is_stored: bool = False


class KnownFailures:
    """Follows the failures of one name at one provider."""

    def __init__(self, oracle: Oracle, copy: ProviderCopy) -> None:
        self._oracle = oracle
        self._truth = oracle.ground_truth
        self._copy = copy
        self._failures_by_value: dict[str, _KnownFailure] = {}

    def update(self, bounds: PublicationBounds, reported_at: Mapping[str, float]) -> None:
        """Note new evidence. ``reported_at`` has the addresses that a critical alert has named."""
        now = self._truth.now()
        balancer = self._copy.balancer
        old_failures = self._failures_by_value
        self._failures_by_value = {}
        # A member with an old file checks other addresses.
        if balancer.name.fqdn in self._truth.outdated_names:
            return
        for entry in balancer.entries_by_server.values():
            failure = old_failures.get(entry.value)
            is_down = bounds.down_from.get(entry.value, NEVER) < now
            if is_down and self._is_checked(entry) and self._have_all_voted(entry):
                failure = failure or _KnownFailure(bounds.timed_from[entry.value], now, now)
                failure.seen_at = now
            if failure is None or self._has_ended(entry, failure):
                continue
            if self._is_checked(entry):
                failure.checked_at = now
            if entry.value not in reported_at:
                failure.is_stored = False
            elif self._has_had_time_to_store(reported_at[entry.value]):
                failure.is_stored = True
            self._failures_by_value[entry.value] = failure

    def timed_from(self) -> dict[str, float]:
        """Return the start of the guarantee's deadline for each address."""
        return {value: failure.timed_from for value, failure in self._failures_by_value.items()}

    def _is_checked(self, entry: ServerEntry) -> bool:
        """Return whether an address is listed, or has not left dnslb's record since it was."""
        if entry.is_listed:
            return True
        history = self._oracle.history(self._copy)
        return (
            history.ownership == "managed"
            and entry.value in self._oracle.unwithdrawn_values(self._copy)
            and entry.value not in history.notice_deadlines_by_address
            and self._oracle.expectations.member_started_at < entry.listing_changed_at
        )

    def _have_all_voted(self, entry: ServerEntry) -> bool:
        expectations = self._oracle.expectations
        balancer = self._copy.balancer
        started_at = max(expectations.member_started_at, expectations.ready_from)
        first_vote_s = expectations.first_check_round_s + SLACK_S
        first_vote_s += expectations.detection_s(balancer, entry.server)
        listed_at = max(entry.listing_changed_at, balancer.added_at) if entry.is_listed else 0
        voted_at = max(started_at, listed_at) + first_vote_s
        return self._truth.now() > max(voted_at, balancer.blind_spots.all.end)

    def _has_ended(self, entry: ServerEntry, failure: _KnownFailure) -> bool:
        """Row: "an address that is no longer listed has no checks"."""
        truth = self._truth
        has_passed = truth.majority_result(self._copy.name.check, entry.server)
        is_expired = truth.now() > failure.checked_at + UNCHECKED_S_MAX - SLACK_S
        # Row: "a new process has no votes yet".
        has_restarted = self._oracle.expectations.member_started_at >= failure.seen_at
        is_lost = has_restarted and not failure.is_stored
        return has_passed or entry.override_kind == "force-up" or is_expired or is_lost

    def _has_had_time_to_store(self, reported_at: float) -> bool:
        oracle = self._oracle
        entries = self._copy.balancer.entries_by_server
        is_within_limits = len(entries) <= STORED_PER_LAGGING_RRSET_MAX + 1
        is_within_limits &= len(entries) * len(self._truth.copies_by_key) <= STORED_MAX
        leading_from = max(oracle.expectations.ready_from, oracle.lease_lapsed_until)
        return is_within_limits and self._truth.now() > max(reported_at, leading_from) + STORE_S
