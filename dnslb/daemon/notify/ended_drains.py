"""Stores when drains ended, so that a restart does not hide a server that then stays down."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

import trio

from dnslb.errors import StoreError
from dnslb.model.state.facts import EndedDrain, Facts, diff_facts
from dnslb.model.state.stored_failures import failure_key, split_failure_key
from dnslb.model.state.stored_state import StateChange
from dnslb.net.clock import Clock

EndedDrains = dict[str, dict[str, float]]
"""By name and address, the monotonic time at which a drain ended."""
_RETRY_S = 60.0

log = logging.getLogger(__name__)


class EndedDrainStore:
    """Keeps `Facts.ended_drains` up to date. ``propose`` writes to the instance's own store."""

    def __init__(
        self, propose: Callable[[tuple[StateChange, ...]], Awaitable[object]], clock: Clock
    ) -> None:
        self._propose = propose
        self._clock = clock
        self._stored_facts = Facts()
        self._drains: EndedDrains = {}
        self._changed = trio.Event()

    def load(self, facts: Facts) -> EndedDrains:
        """Return the drains that an earlier process has stored."""
        now = self._clock.now()
        self._stored_facts = Facts(ended_drains=facts.ended_drains)
        for key, row in facts.ended_drains.items():
            name, address = split_failure_key(key)
            age_s = max(0.0, now.wall - row.ended_wall)
            self._drains.setdefault(name, {})[address] = now.mono - age_s
        return self._drains

    def update(self, drains: EndedDrains) -> None:
        if drains != self._drains:
            self._drains = drains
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
        now = self._clock.now()
        rows = {
            failure_key(name, address): EndedDrain(now.wall - (now.mono - ended_mono))
            for name, by_address in self._drains.items()
            for address, ended_mono in by_address.items()
        }
        facts = Facts(ended_drains=rows)
        if (change := diff_facts(self._stored_facts, facts)) is None:
            return True
        try:
            await self._propose((change,))
        except StoreError as error:
            log.info("cannot store the recently ended drains for a restart: %s", error)
            return False
        self._stored_facts = facts
        return True
