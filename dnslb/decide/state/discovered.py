"""Stores the endpoints and names that discovery sources return."""

from __future__ import annotations

from dnslb.decide.events_and_actions import Commit
from dnslb.decide.state.store_client import CommitOwner, StoreClient
from dnslb.model.balancers.discovered_names import CLAIMED, DECLARED, UNDECLARED, table_of
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target
from dnslb.model.current_time import Now
from dnslb.model.names import plain_name
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import RecordDiscovered, StateChange

_COMMIT_RETRY_S = 5.0


class DiscoveryTracker:
    """Tracks discovered endpoints and commits their changes to the store.

    A result takes effect only once it is stored, so that all members check and publish the same
    endpoints.
    """

    def __init__(self) -> None:
        # The stored endpoints, by discovery source.
        self.targets: DiscoveredTargets = {}
        # The names that the latest commit declares or undeclares, with their declarations.
        self.proposed_names: dict[str, tuple[Target, ...]] = {}
        self._unstored_targets: dict[str, tuple[Target, ...]] = {}
        self._last_compared_settings: Settings | None = None
        self._retry_not_before_mono = float("-inf")

    def queue_targets(self, targets: DiscoveredTargets) -> None:
        """Queue the latest results of one or more discovery sources for storing."""
        self._unstored_targets.update(targets)

    def adopt(self, targets: DiscoveredTargets) -> bool:
        """Put the stored endpoints into effect, and return whether they changed."""
        previous_by_source, self.targets = self.targets, targets
        return targets != previous_by_source

    def on_lease_lost(self) -> None:
        """Drop unstored results; the next leader runs its own discovery."""
        self._unstored_targets.clear()

    def on_lease_acquired(self) -> None:
        """End the back-off, because the last commit may have failed for lack of the lease."""
        self._retry_not_before_mono = float("-inf")

    def propose(self, settings: Settings, store: StoreClient, now: Now) -> list[Commit]:
        """Return a state commit with newly discovered endpoints, or [] if none is needed now.

        The commit also removes the stored results of discovery sources that are no longer
        configured. A name without a table keeps its declarations for as long as it has records, so
        that a leader with an older file does not take it from its namespace.
        """
        is_cleanup_due = settings is not self._last_compared_settings and store.may_delete_unused
        has_obsolete_rows = store.undeclared.obsolete_keys or store.new_names.has_obsolete_marks
        tables = settings.name_tables
        expired = store.reservations.expired_names(tables, store.undeclared.readable_sources, now)
        if not (is_cleanup_due or self._unstored_targets or has_obsolete_rows or expired):
            return []
        if store.is_committing(CommitOwner.DISCOVERY) or now.mono < self._retry_not_before_mono:
            return []
        changes = self._changed_targets(settings)
        if is_cleanup_due:
            self._last_compared_settings = settings
            changes |= dict.fromkeys(self._orphaned_sources(settings, store))
        self._unstored_targets.clear()
        changes |= store.undeclared.tombstone_changes_for(changes, settings, now)
        state_changes: list[StateChange] = [RecordDiscovered(changes)] if changes else []
        if marks_change := store.new_names.change_for(changes, now):
            state_changes.append(marks_change)
        if change := store.reservations.change_for(changes, self.targets, expired, tables, now):
            state_changes.append(change)
        if not state_changes:
            return []
        commit = store.propose(CommitOwner.DISCOVERY, *state_changes)
        self.proposed_names = {
            key.removeprefix(DECLARED): targets or ()
            for key, targets in changes.items()
            if key.startswith(DECLARED) and bool(targets) != bool(self.targets.get(key))
        }
        return [commit]

    def _changed_targets(self, settings: Settings) -> dict[str, tuple[Target, ...] | None]:
        """Return the queued results that differ from the stored ones; None for an empty one."""
        return {
            source: targets or None
            for source, targets in self._unstored_targets.items()
            if _is_configured(source, settings) and self.targets.get(source, ()) != targets
        }

    def _orphaned_sources(self, settings: Settings, store: StoreClient) -> list[str]:
        """Return the stored sources that are not configured, except names that have records."""
        owned_sources = {DECLARED + plain_name(key.name) for key in store.decisions.owned}
        unowned_sources = self.targets.keys() - owned_sources
        return sorted(source for source in unowned_sources if not _is_configured(source, settings))

    def on_commit_failed(self, now: Now) -> None:
        """Back off. The commit is not repeated; the next discovery result is stored instead."""
        self._last_compared_settings = None
        self._retry_not_before_mono = now.mono + _COMMIT_RETRY_S


def _is_configured(source: str, settings: Settings) -> bool:
    if source.startswith((DECLARED, CLAIMED)):
        return table_of(source.partition("://")[2], settings.name_tables) is not None
    return source.startswith(UNDECLARED) or source in settings.endpoint_sources
