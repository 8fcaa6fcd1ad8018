"""Keeps one table of a stored state in memory and in a store, for the daemon's background tasks.

The controller's own tables are stored with its decisions instead (`dnslb.decide.state`).
"""

import math
from collections.abc import Callable, Mapping
from typing import Any, Protocol

import trio

from dnslb.errors import StoreError
from dnslb.model.state.tables import RowChange, Tables, diff_tables


class Store(Protocol):
    """The part of a state store that persists changes."""

    async def propose(self, changes: tuple[RowChange[Any], ...]) -> Tables: ...


class StoredTable[Row]:
    """The table in the field ``name`` of ``state_type``. A change applies at once; `run` saves it.

    ``report_failure`` gets the first error of each series of failed saves.
    """

    def __init__(
        self, state_type: type[Tables], name: str, report_failure: Callable[[StoreError], None]
    ) -> None:
        self._state_type = state_type
        self._name = name
        self._report_failure = report_failure
        self.rows: Mapping[str, Row] = {}
        """The rows that the next save stores. Unlike `update`, an assignment requests no save."""
        self.stored_rows: Mapping[str, Row] = {}
        """The rows that the store is known to have."""
        self._has_failed = False
        self._save_requested = trio.Event()
        self._save_in_flight: trio.Event | None = None

    def load(self, state: Tables) -> None:
        """Adopt the rows of a stored state, and drop any unsaved changes."""
        self.stored_rows = state.table(self._name)
        self.rows = self.stored_rows

    def update(self, rows: Mapping[str, Row]) -> None:
        """Replace the rows. `run` saves them at once or, after a failure, with its next retry."""
        if rows == self.rows:
            return
        self.rows = rows
        if not self._has_failed:
            self.request_save()

    def request_save(self) -> None:
        """Make `run` save at once, even if it is waiting to retry."""
        self._save_requested.set()

    async def run(
        self,
        store: Store,
        *,
        retry_s: float,
        may_store: Callable[[], bool] = lambda: True,
        prune: Callable[[], None] = lambda: None,
        get_interval_s: Callable[[], float] = lambda: math.inf,
    ) -> None:
        """Save the changes whenever ``may_store`` allows it, until cancelled.

        Without a request, the next save follows after ``get_interval_s``, or after ``retry_s`` if
        the last one failed. ``prune`` runs only before those saves, and may remove obsolete rows.
        """
        while True:
            self._save_requested = trio.Event()
            wait_s = get_interval_s()
            if not may_store():
                self._has_failed = False
            elif not await self.try_save(store):
                wait_s = retry_s
            with trio.move_on_after(wait_s) as timer:
                await self._save_requested.wait()
            if timer.cancelled_caught and may_store():
                prune()

    async def try_save(self, store: Store) -> bool:
        """Like `save`, but report a failure, and return whether the rows are stored."""
        try:
            await self.save(store)
        except StoreError as error:
            if not self._has_failed:
                self._report_failure(error)
            self._has_failed = True
            return False
        return True

    async def save(self, store: Store) -> None:
        """Store the rows that have changed, if any. Raises `StoreError`."""
        # Each change is computed against the result of the one before.
        while self._save_in_flight is not None:
            await self._save_in_flight.wait()
        rows = self.rows
        if change := diff_tables(self._as_state(self.stored_rows), self._as_state(rows)):
            self._save_in_flight = trio.Event()
            try:
                state = await store.propose((change,))
            finally:
                self._save_in_flight.set()
                self._save_in_flight = None
            self.stored_rows = state.table(self._name)
        if self._has_failed and self.rows is not rows:
            self.request_save()  # `update` left these rows to a retry that had already begun.
        self._has_failed = False

    def _as_state(self, rows: Mapping[str, Any]) -> Tables:
        return self._state_type(**{self._name: rows})
