"""Writes a table of `Facts` to the instance's own store, in the background."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

import trio

from dnslb.errors import StoreError
from dnslb.model.state.facts import Facts, diff_facts
from dnslb.model.state.stored_state import StateChange

Propose = Callable[[tuple[StateChange, ...]], Awaitable[object]]
_RETRY_S = 60.0


class FactsWriter:
    """Keeps one table up to date. A failure goes to ``log``, with the table's ``description``."""

    def __init__(self, propose: Propose, log: logging.Logger, description: str) -> None:
        self._propose = propose
        self._log = log
        self._description = description
        self._stored_facts = Facts()
        self._facts = Facts()
        self._changed = trio.Event()

    def set_stored(self, facts: Facts) -> None:
        """Start from what an earlier process has stored. ``facts`` must have no other table."""
        self._stored_facts = facts
        self._facts = facts

    def update(self, facts: Facts) -> None:
        if facts != self._facts:
            self._facts = facts
            self._changed.set()

    async def run(self) -> None:
        """Store each update, until cancelled."""
        while True:
            await self._changed.wait()
            self._changed = trio.Event()
            if not await self.try_store():
                self._changed.set()
                await trio.sleep(_RETRY_S)

    async def try_store(self) -> bool:
        """Store the latest update, and return whether that worked."""
        facts = self._facts
        if (change := diff_facts(self._stored_facts, facts)) is None:
            return True
        try:
            await self._propose((change,))
        except StoreError as error:
            self._log.info("cannot store %s for a restart: %s", self._description, error)
            return False
        self._stored_facts = facts
        return True
