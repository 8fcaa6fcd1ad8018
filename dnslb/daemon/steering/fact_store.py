"""Keeps the stored facts about steered names, which outlast restarts and leader changes."""

import logging
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import partial

import trio

from dnslb.daemon.stored_table import StoredTable
from dnslb.errors import CommandRefused, StoreError
from dnslb.model.state.stored_state import State
from dnslb.model.steered_facts import ReplacedRecord, SteeredFacts
from dnslb.model.steering import SteeringWrite
from dnslb.net.clock import Clock
from dnslb.ports import StateStore

log = logging.getLogger(__name__)

SAVE_INTERVAL_S = 5.0


class SteeredFactStore:
    """The table `State.steered_names`. A change applies at once, and is saved in the background.

    ``may_store`` returns whether this instance holds the lease, and is not stopping.
    """

    def __init__(self, store: StateStore, clock: Clock, may_store: Callable[[], bool]) -> None:
        self._store = store
        self._clock = clock
        self._may_store = may_store
        self._table = StoredTable[SteeredFacts](
            State,
            "steered_names",
            partial(log.warning, "cannot store the state of steered names; retrying: %s"),
        )
        self.configured_names: Collection[str] = ()
        self._was_used = trio.Event()

    @property
    def rows(self) -> Mapping[str, SteeredFacts]:
        return self._table.rows

    def use_stored(self, state: State) -> None:
        """Adopt a state from the store. The leader keeps its unsaved changes."""
        unsaved = {}
        if self._may_store():
            stored_rows = self._table.stored_rows
            unsaved = {n: row for n, row in self.rows.items() if row != stored_rows.get(n)}
        self._table.load(state)
        self._table.rows = {**state.steered_names, **unsaved}
        if self.rows:
            self._was_used.set()

    def get(self, name: str) -> SteeredFacts:
        return self.rows.get(name, SteeredFacts())

    def put(self, name: str, row: SteeredFacts) -> None:
        if self.rows.get(name) != row:
            self._table.rows = {**self.rows, name: row}
            self._was_used.set()

    async def record_write(self, write: SteeringWrite) -> None:
        """Store the records that ``dnslb steer`` replaces, or raise `CommandRefused`."""
        if not self._may_store():
            raise CommandRefused("this instance is not the leader")
        if not write.ttl:
            return
        until_wall = self._clock.now().wall + write.cached_s
        record = ReplacedRecord(
            ttl=write.ttl, addresses=write.addresses, pools=write.pools, until_wall=until_wall
        )
        self.put(write.name, self.get(write.name).with_replaced(record))
        try:
            await self._table.save(self._store)
        except StoreError as error:
            raise CommandRefused(str(error)) from error

    async def run(self) -> None:
        """Save changes and remove obsolete rows, until cancelled."""
        await self._was_used.wait()
        if self._may_store():
            self._prune()
        await self._table.run(
            self._store,
            retry_s=SAVE_INTERVAL_S,
            may_store=self._may_store,
            prune=self._prune,
            get_interval_s=lambda: SAVE_INTERVAL_S,
        )

    def _prune(self) -> None:
        now_wall = self._clock.now().wall
        rows = {}
        for name, row in self.rows.items():
            cached = tuple(record for record in row.replaced if record.until_wall > now_wall)
            if cached or name in self.configured_names:
                rows[name] = replace(row, replaced=cached)
        if rows != self.rows:
            self._table.rows = rows
