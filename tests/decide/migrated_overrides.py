"""Builds overrides as earlier releases stored them, and migrates them."""

from collections.abc import Iterable

from msgspec import structs, to_builtins

from dnslb.election.migration import override_copies
from dnslb.election.migration.earlier_state import EarlierState
from dnslb.election.migration.upgrade import upgrade
from dnslb.model.operator_commands import Override
from dnslb.model.override_records import records_from_rows
from dnslb.model.state.stored_state import State


def copies_of(state: State) -> list[override_copies.OverrideCopy]:
    """Return the override per name that releases up to 0.12.0 stored for the state's records."""
    return list(override_copies._project(records_from_rows(state.overrides)).values())


def with_migrated(state: State, copies: Iterable[Override], keeps_records: bool = False) -> State:
    """Return the state with the overrides that the migration derives from ``copies``."""
    earlier = EarlierState(
        copies={copy.key: to_builtins(copy) for copy in copies},
        facts={"overrides": to_builtins(state.overrides)} if keeps_records else {},
    )
    return structs.replace(state, overrides=upgrade(earlier).overrides)
