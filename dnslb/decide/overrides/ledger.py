"""Holds the override records in effect, and builds the state changes that store them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from operator import attrgetter

from dnslb.compat.override_copies import reconcile, to_copies
from dnslb.decide.overrides.edits import OverrideEdit
from dnslb.decide.overrides.reach import match_records
from dnslb.model.operator_commands import ClearOverrides, Override, SetOverrides
from dnslb.model.override_records import (
    OverrideKey,
    OverrideRecord,
    OverrideRecords,
    hidden_overrides,
    overrides_in_effect,
)
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.facts import Facts, diff_facts
from dnslb.model.state.stored_state import StateChange, StoredState


class OverrideLedger:
    """The stored override records, matched with this instance's configuration.

    Every member derives them in the same way, so they are in effect before the leader has stored
    what they newly cover.
    """

    def __init__(self) -> None:
        self.records: OverrideRecords = ()
        self.in_effect: Mapping[OverrideKey, Override] = {}
        """The overrides of ``records``. It remains the same object until its content changes."""
        self.hidden: tuple[Override, ...] = ()
        self._settings = Settings()
        self._stored_rows: Mapping[str, OverrideRecord] = {}
        self._stored_copies: Mapping[OverrideKey, Override] = {}
        self._unstored_changes: tuple[StateChange, ...] = ()

    def is_based_on(self, state: StoredState) -> bool:
        """Return whether ``state`` has the overrides that were last passed to `update`."""
        old_parts = (self._stored_rows, self._stored_copies)
        return old_parts == (state.facts.overrides, state.operator.overrides)

    def update(self, state: StoredState, settings: Settings, owned_names: Collection[str]) -> None:
        """Derive the records from a new stored state or new settings."""
        self._settings = settings
        self._stored_rows = state.facts.overrides
        self._stored_copies = state.operator.overrides
        stored_records = _oldest_first(tuple(row for _, row in sorted(self._stored_rows.items())))
        records = reconcile(stored_records, self._stored_copies, settings, owned_names)
        self.records = match_records(_oldest_first(records), settings)
        if (overrides := overrides_in_effect(self.records)) != self.in_effect:
            self.in_effect = overrides
        self.hidden = hidden_overrides(self.records, overrides)
        self._unstored_changes = self._changes_to(self.records)

    def changes_for_command(self, edit: OverrideEdit) -> tuple[StateChange, ...]:
        """Return the changes that store a command, and all that is not stored yet."""
        return self._changes_to(apply_edit(self.records, edit, self._settings))

    def housekeeping(
        self, has_expired: Callable[[OverrideRecord], bool]
    ) -> tuple[StateChange, ...]:
        """Return the changes that remove the expired records, and store what is not stored yet."""
        records = tuple(record for record in self.records if not has_expired(record))
        if len(records) < len(self.records):
            return self._changes_to(records)
        return self._unstored_changes

    def _changes_to(self, records: OverrideRecords) -> tuple[StateChange, ...]:
        changes: list[StateChange] = []
        copies = to_copies(records)
        if updates := tuple(c for c in copies.values() if c != self._stored_copies.get(c.key)):
            changes.append(SetOverrides(updates))
        # A commit in flight may be storing those in effect.
        old_keys = {**self._stored_copies, **self.in_effect}
        if ended_keys := tuple(key for key in old_keys if key not in copies):
            changes.append(ClearOverrides(ended_keys))
        old_facts = Facts(overrides=self._stored_rows)
        if row_changes := diff_facts(old_facts, Facts(overrides=_to_rows(records))):
            changes.append(row_changes)
        return tuple(changes)


def apply_edit(records: OverrideRecords, edit: OverrideEdit, settings: Settings) -> OverrideRecords:
    """Return the records that are in effect after a command."""
    return match_records(_oldest_first(edit.apply(records)), settings)


def _oldest_first(records: OverrideRecords) -> OverrideRecords:
    return tuple(sorted(records, key=attrgetter("created_wall")))


def _to_rows(records: OverrideRecords) -> dict[str, OverrideRecord]:
    """Return the records by a key that sorts those of the same instant in their order."""
    rows: dict[str, OverrideRecord] = {}
    count_by_time: dict[float, int] = {}
    for record in records:
        number = count_by_time.get(record.created_wall, 0)
        count_by_time[record.created_wall] = number + 1
        rows[f"{record.created_wall!r}/{number:05}"] = record
    return rows
