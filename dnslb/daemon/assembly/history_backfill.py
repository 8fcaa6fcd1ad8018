"""Loads the recent DNS changes from the members' journals whenever this instance becomes leader."""

import trio

from dnslb.control.handlers import ControlHandlers
from dnslb.daemon.health_sources import HealthSourceManager
from dnslb.election.interfaces import EventRecorder
from dnslb.errors import HistoryUnavailable
from dnslb.journal.recorder import WRITE_INTERVAL_S

BACKFILL_INTERVAL_S_MIN = 10.0
"""The minimum interval between reloads of the change history from the journals.

An overloaded cluster can elect a new leader every second.
"""
BACKFILL_POSTPONED_S_MAX = 120.0
"""The longest time for which a shortage of CPU postpones such a reload."""


class HistoryBackfill:
    """Runs in the background, because reading all journals can take seconds."""

    def __init__(
        self, handlers: ControlHandlers, sources: HealthSourceManager, record_event: EventRecorder
    ) -> None:
        self._handlers = handlers
        self._sources = sources
        self._record_event = record_event
        self._lease_acquired = trio.Event()

    def on_lease_acquired(self) -> None:
        self._lease_acquired.set()

    async def run(self) -> None:
        while True:
            await self._lease_acquired.wait()
            self._lease_acquired = trio.Event()
            # Wait until the latest changes have been written to the journal.
            await trio.sleep(2 * WRITE_INTERVAL_S)
            # Reading the journals takes CPU on every member, which could cost the new lease.
            with trio.move_on_after(BACKFILL_POSTPONED_S_MAX):
                while self._sources.is_short_of_cpu:  # noqa: ASYNC110 - no event marks its end
                    await trio.sleep(1)
            try:
                await self._handlers.backfill_changes()
            except HistoryUnavailable as error:
                self._record_event(
                    "journal", f"cannot load the last hour's change history: {error}"
                )
            await trio.sleep(BACKFILL_INTERVAL_S_MIN)
