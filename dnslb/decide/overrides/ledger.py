"""Holds the override records in effect, and builds the state changes that store them."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from itertools import filterfalse

from dnslb.decide.overrides.edits import OverrideEdit
from dnslb.decide.overrides.reach import match_records
from dnslb.model.changed_keys import changed_keys
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import Override
from dnslb.model.override_records import (
    OverrideKey,
    OverrideRecord,
    OverrideRecords,
    hidden_overrides,
    oldest_first,
    overrides_in_effect,
    records_from_rows,
    records_to_rows,
)
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import State, StateChange, update_rows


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
        self._has_unstored_changes = False
        # The rows that `housekeeping` last changed, in a commit that may still be in flight.
        self._housekeeping_keys: list[str] = []

    def is_based_on(self, state: State) -> bool:
        """Return whether ``state`` has the overrides that were last passed to `update`."""
        return self._stored_rows is state.overrides or self._stored_rows == state.overrides

    def update(self, state: State, settings: Settings, owned_names: Collection[str]) -> None:
        """Derive the records from a new stored state or new settings."""
        self._settings = settings
        self._stored_rows = state.overrides
        records = tuple(
            _with_assumed_providers(record, settings, owned_names)
            for record in records_from_rows(state.overrides)
        )
        self.records = match_records(records, settings)
        if (overrides := overrides_in_effect(self.records)) != self.in_effect:
            self.in_effect = overrides
        self.hidden = hidden_overrides(self.records, overrides)
        self._has_unstored_changes = records_to_rows(self.records) != self._stored_rows

    def changes_for_command(
        self, edit: OverrideEdit, has_expired: Callable[[OverrideRecord], bool]
    ) -> tuple[StateChange, ...]:
        """Return the changes that store a command, and all that `housekeeping` would store.

        The result is the same whether or not a housekeeping commit in flight succeeds. If it stored
        an expired record again, that record would be timed for another full duration.
        """
        records = tuple(filterfalse(has_expired, self.records))
        rows = records_to_rows(apply_edit(records, edit, self._settings))
        keys = (*self._housekeeping_keys, *changed_keys(self._stored_rows, rows))
        self._housekeeping_keys = []
        return _changes_for(keys, rows)

    def housekeeping(
        self, has_expired: Callable[[OverrideRecord], bool]
    ) -> tuple[StateChange, ...]:
        """Return the changes that remove the expired records, and store what is not stored yet."""
        records = tuple(filterfalse(has_expired, self.records))
        if len(records) == len(self.records) and not self._has_unstored_changes:
            return ()
        rows = records_to_rows(records)
        self._housekeeping_keys = changed_keys(self._stored_rows, rows)
        return _changes_for(self._housekeeping_keys, rows)


def apply_edit(records: OverrideRecords, edit: OverrideEdit, settings: Settings) -> OverrideRecords:
    """Return the records that are in effect after a command."""
    return match_records(oldest_first(edit.apply(records)), settings)


def _changes_for(
    keys: Collection[str], rows: Mapping[str, OverrideRecord]
) -> tuple[StateChange, ...]:
    """Return the changes that give these keys their row in ``rows``, or none."""
    return (update_rows(overrides={key: rows.get(key) for key in keys}),) if keys else ()


def _with_assumed_providers(
    record: OverrideRecord, settings: Settings, owned_names: Collection[str]
) -> OverrideRecord:
    """Take a record's unknown providers to be those at which dnslb has written the name."""
    if not record.lbs_without_providers:
        return record
    providers = {
        (plain_name(name), settings.provider_of(lb.name).name)
        for name in record.lbs_without_providers
        for lb in settings.lbs_by_dns_name.get(plain_name(name), ())
        if lb.name in owned_names or lb.name == name
    }
    all_providers = tuple(sorted(providers.union(record.providers)))
    return replace(record, providers=all_providers, lbs_without_providers=())
