"""Stores the endpoints and names that discovery sources return.

They do not count as a change of the configuration (`leadership.md` 3.5), and take effect once the
lease holder has stored them (`votes.md` 3.11). After a failed or empty lookup, the last good result
stays in use. A name without any endpoint is left unchanged.

An address that leaves its source is treated as a removed address. While a source has never had a
result, the published addresses that it may be replacing stay, even across a restart
(`removed_addresses.py`).
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

from dnslb.decide.events_and_actions import Commit
from dnslb.decide.state.store_client import CommitOwner, StoreClient
from dnslb.model.balancers.discovered_names import Declarations, Discovered, table_of
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.current_time import Now
from dnslb.model.names import plain_name
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import StateChange, update_rows

_COMMIT_RETRY_S = 5.0


@dataclass(slots=True)
class _Queue:
    """The results to store. Thousands of sources may add theirs during one commit."""

    endpoints: dict[str, tuple[Target, ...]] = field(default_factory=dict)
    declarations: dict[str, Declarations] = field(default_factory=dict)
    claims: dict[str, Declarations] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.endpoints or self.declarations or self.claims)


class DiscoveryTracker:
    """Tracks discovered endpoints and commits their changes to the store.

    A result takes effect only once it is stored, so that all members check and publish the same
    endpoints.
    """

    def __init__(self) -> None:
        # The stored results.
        self.in_effect = Discovered()
        # The names that the latest commit declares or undeclares, with their declarations.
        self.proposed_names: dict[str, Declarations] = {}
        self._unstored = _Queue()
        self._last_compared_settings: Settings | None = None
        self._retry_not_before_mono = float("-inf")

    def queue(self, results: Discovered) -> None:
        """Queue the latest results of one or more discovery sources for storing."""
        self._unstored.endpoints.update(results.endpoints)
        self._unstored.declarations.update(results.declarations)
        self._unstored.claims.update(results.claims)

    def adopt(self, discovered: Discovered) -> bool:
        """Put the stored results into effect, and return whether they changed."""
        previous, self.in_effect = self.in_effect, discovered
        return discovered != previous

    def on_lease_lost(self) -> None:
        """Drop unstored results; the next leader runs its own discovery."""
        self._unstored = _Queue()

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
        has_obsolete_rows = store.undeclared.obsolete_names or store.new_names.has_obsolete_marks
        tables = settings.name_tables
        expired = store.reservations.expired_names(tables, store.undeclared.readable_sources, now)
        if not (is_cleanup_due or self._unstored or has_obsolete_rows or expired):
            return []
        if store.is_committing(CommitOwner.DISCOVERY) or now.mono < self._retry_not_before_mono:
            return []
        updates = self._changed_rows(settings)
        if is_cleanup_due:
            self._last_compared_settings = settings
            updates |= self._orphaned_rows(settings, store)
        self._unstored = _Queue()
        changes = self._changes_for(updates, expired, settings, store, now)
        if not changes:
            return []
        self.proposed_names = {
            name: entries
            for name, entries in updates.declarations.items()
            if bool(entries) != bool(self.in_effect.declarations.get(name))
        }
        return [store.propose(CommitOwner.DISCOVERY, *changes)]

    def _changes_for(
        self,
        updates: Discovered,
        expired_names: list[str],
        settings: Settings,
        store: StoreClient,
        now: Now,
    ) -> list[StateChange]:
        """Return the changes that store ``updates``, with all that follows from them."""
        declarations = updates.declarations
        tombstones = store.undeclared.tombstone_changes_for(declarations, settings, now)
        changes: list[StateChange] = []
        if updates or tombstones:
            changes.append(
                update_rows(
                    discovered_endpoints=_empty_as_removal(updates.endpoints),
                    declarations=_empty_as_removal(declarations),
                    claims=_empty_as_removal(updates.claims),
                    tombstones=tombstones,
                )
            )
        if marks_change := store.new_names.change_for(declarations, now):
            changes.append(marks_change)
        reservations_change = store.reservations.change_for(
            declarations, self.in_effect.declarations, expired_names, settings.name_tables, now
        )
        if reservations_change:
            changes.append(reservations_change)
        return changes

    def _changed_rows(self, settings: Settings) -> Discovered:
        """Return the queued results that are configured, and differ from the stored ones."""
        queued = self._unstored
        stored = self.in_effect
        has_table = partial(_has_table, settings)
        return Discovered(
            _changed(queued.endpoints, stored.endpoints, settings.endpoint_sources.__contains__),
            _changed(queued.declarations, stored.declarations, has_table),
            _changed(queued.claims, stored.claims, has_table),
        )

    def _orphaned_rows(self, settings: Settings, store: StoreClient) -> Discovered:
        """Return an empty row for all that is not configured, except names that have records."""
        stored = self.in_effect
        owned_names = {plain_name(key.name) for key in store.decisions.owned}
        unowned_names = sorted(stored.declarations.keys() - owned_names)
        return Discovered(
            dict.fromkeys(sorted(stored.endpoints.keys() - settings.endpoint_sources), ()),
            {name: () for name in unowned_names if not _has_table(settings, name)},
            {name: () for name in sorted(stored.claims) if not _has_table(settings, name)},
        )

    def on_commit_failed(self, now: Now) -> None:
        """Back off. The commit is not repeated; the next discovery result is stored instead."""
        self._last_compared_settings = None
        self._retry_not_before_mono = now.mono + _COMMIT_RETRY_S


def _has_table(settings: Settings, name: str) -> bool:
    return table_of(name, settings.name_tables) is not None


def _changed[Row](
    queued: Mapping[str, Row], stored: Mapping[str, Row], is_configured: Callable[[str], bool]
) -> dict[str, Row]:
    return {k: row for k, row in queued.items() if is_configured(k) and stored.get(k, ()) != row}


def _empty_as_removal[Row](rows: Mapping[str, Row]) -> dict[str, Row | None]:
    return {key: row or None for key, row in rows.items()}
