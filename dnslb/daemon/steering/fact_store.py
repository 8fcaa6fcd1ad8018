"""Keeps the stored facts about steered names, which outlast restarts and leader changes."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace

import trio

from dnslb.errors import CommandRefused, StoreError
from dnslb.model.state.facts import Facts, diff_facts
from dnslb.model.steered_facts import ReplacedRecord, SteeredFacts
from dnslb.model.steering import SteeringWrite
from dnslb.net.clock import Clock
from dnslb.ports import StateStore

log = logging.getLogger(__name__)

SAVE_INTERVAL_S = 5.0


class SteeredFactStore:
    """The table `Facts.steered_names`. A change applies at once, and is saved in the background.

    ``may_store`` returns whether this instance holds the lease, and is not stopping.
    """

    def __init__(self, store: StateStore, clock: Clock, may_store: Callable[[], bool]) -> None:
        self._store = store
        self._clock = clock
        self._may_store = may_store
        self._stored_rows: Mapping[str, SteeredFacts] = {}
        self.rows: Mapping[str, SteeredFacts] = {}
        self.configured_names: Collection[str] = ()
        self._save_lock = trio.Lock()
        self._was_used = trio.Event()

    def use_stored(self, facts: Facts) -> None:
        """Adopt a state from the store. The leader keeps its unsaved changes."""
        unsaved = {}
        if self._may_store():
            unsaved = {n: row for n, row in self.rows.items() if row != self._stored_rows.get(n)}
        self._stored_rows = facts.steered_names
        self.rows = {**self._stored_rows, **unsaved}
        if self.rows:
            self._was_used.set()

    def get(self, name: str) -> SteeredFacts:
        return self.rows.get(name, SteeredFacts())

    def put(self, name: str, row: SteeredFacts) -> None:
        if self.rows.get(name) != row:
            self.rows = {**self.rows, name: row}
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
            await self._save()
        except StoreError as error:
            raise CommandRefused(str(error)) from error

    async def run(self) -> None:
        """Save changes and remove obsolete rows, until cancelled."""
        await self._was_used.wait()
        has_failed = False
        while True:
            if self._may_store():
                self._prune()
                try:
                    await self._save()
                except StoreError as error:
                    if not has_failed:
                        log.warning("cannot store the state of steered names; retrying: %s", error)
                    has_failed = True
                else:
                    has_failed = False
            await trio.sleep(SAVE_INTERVAL_S)

    def _prune(self) -> None:
        now_wall = self._clock.now().wall
        rows = {}
        for name, row in self.rows.items():
            cached = tuple(record for record in row.replaced if record.until_wall > now_wall)
            if cached or name in self.configured_names:
                rows[name] = replace(row, replaced=cached)
        if rows != self.rows:
            self.rows = rows

    async def _save(self) -> None:
        async with self._save_lock:
            stored = Facts(steered_names=self._stored_rows)
            if change := diff_facts(stored, Facts(steered_names=self.rows)):
                state = await self._store.propose((change,))
                self._stored_rows = state.facts.steered_names
