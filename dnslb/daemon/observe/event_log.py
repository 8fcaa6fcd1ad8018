"""Keeps the recent events that `dnslbctl events` shows, and writes each to the log."""

import logging
from collections import deque

import trio

from dnslb.api.legacy_text import change_in_past_tense
from dnslb.daemon.alert_log.writer import REPLACED_EVENTS
from dnslb.model.views.status import LogEntry

ENTRIES_MAX = 1000
_LOG_LEVEL_BY_EVENT_KIND = {
    **dict.fromkeys(REPLACED_EVENTS, logging.DEBUG),
    # These are logged as warnings because no alert reports each of them. Event kinds that are not
    # listed here are logged as info.
    "notice": logging.WARNING,
    "stall": logging.WARNING,
    "write-failed": logging.WARNING,
}

log = logging.getLogger("dnslb.events")


class EventLog:
    """An in-memory buffer of recent events for operators. Each event is also written to the log.

    The buffer is lost on restart. Implements `dnslb.ports.Observable`; the revision counts all
    entries ever appended, so that a reader can tell how many it missed.
    """

    def __init__(self, entries_max: int = ENTRIES_MAX) -> None:
        self._entries: deque[LogEntry] = deque(maxlen=entries_max)
        self._snapshot: tuple[LogEntry, ...] | None = ()
        self._entry_count = 0
        self._change_waiters = trio.lowlevel.ParkingLot()

    @property
    def value(self) -> tuple[LogEntry, ...]:
        """The buffered events, oldest first."""
        if self._snapshot is None:
            self._snapshot = tuple(self._entries)
        return self._snapshot

    @property
    def revision(self) -> int:
        return self._entry_count

    def append(self, entry: LogEntry) -> None:
        self._entries.append(entry)
        self._snapshot = None
        self._entry_count += 1
        self._change_waiters.unpark_all()
        level = _LOG_LEVEL_BY_EVENT_KIND.get(entry.kind, logging.INFO)
        fields = {"event": entry.kind, **entry.fields}
        fields.pop("names", None)  # There can be thousands.
        is_change = entry.kind in ("applied", "elsewhere")
        text = change_in_past_tense(entry.message) if is_change else entry.message
        log.log(level, "%s", text, extra={"fields": fields})

    async def wait_changed(self, revision: int) -> tuple[LogEntry, ...]:
        """Wait until the revision differs from ``revision``, then return the buffered events."""
        await trio.lowlevel.checkpoint()
        while self._entry_count == revision:
            await self._change_waiters.park()
        return self.value
