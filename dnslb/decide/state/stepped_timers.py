"""Keeps downtime and steps of the wall clock from ageing the stored timers (`guard.md` 4.15)."""

from dataclasses import replace
from typing import Any

from dnslb.model.current_time import Now
from dnslb.model.state.stored_failures import StoredTimer
from dnslb.model.state.stored_state import TIMER_TABLE_NAMES, State, update_rows


class SteppedTimers:
    """Presents the rows that were stored before a step as if they had been stored after it.

    A time during which no instance ran counts as such a step. A correction lasts until its row
    changes. The lease holder stores the corrected rows.
    """

    def __init__(self) -> None:
        self.corrected = State()
        """The tables of timers, with the corrections."""
        self.stored = self.corrected
        """The same, exactly as they are stored."""
        # By table and key, each row as it is stored, and as it is corrected.
        self._corrections: dict[tuple[str, str], tuple[StoredTimer, StoredTimer]] = {}
        self._started: Now | None = None

    def start(self, now: Now) -> None:
        """Record the start of this process; later calls have no effect."""
        self._started = self._started or now

    def use_stored(self, state: State) -> None:
        """Use a new stored state. `corrected` keeps its identity unless a timer has changed."""
        tables: dict[str, Any] = {name: state.table(name) for name in TIMER_TABLE_NAMES}
        timers = State(**tables)
        if timers != self.stored:
            self.stored = timers
            self._discount_downtime()
            self._apply_corrections()

    def on_clock_step(self, step_s: float, now: Now) -> None:
        """Correct the rows that had not expired before the wall clock moved by ``step_s``."""
        if self._started is not None:
            self._started = self._started._replace(wall=self._started.wall + step_s)
        unstepped = now._replace(wall=now.wall - step_s)
        for name in TIMER_TABLE_NAMES:
            for key, row in self.corrected.table(name).items():
                if not row.is_expired(unstepped):
                    moved_row = replace(row, stored_wall=now.wall - row.elapsed_s(unstepped))
                    self._corrections[name, key] = (self.stored.table(name)[key], moved_row)
        self._apply_corrections()

    def _discount_downtime(self) -> None:
        """Correct the rows that no instance was renewing when this process started."""
        if (started := self._started) is None:
            return
        for name in TIMER_TABLE_NAMES:
            for key, row in self.stored.table(name).items():
                correction = self._corrections.get((name, key))
                if row.is_expired(started) or (correction and correction[0] == row):
                    continue
                if downtime_s := row.downtime_s(started.wall):
                    moved_row = replace(row, stored_wall=row.stored_wall + downtime_s)
                    self._corrections[name, key] = (row, moved_row)

    def _apply_corrections(self) -> None:
        tables: dict[str, dict[str, Any]] = {}
        for (name, key), (stored_row, moved_row) in list(self._corrections.items()):
            if self.stored.table(name).get(key) == stored_row:
                tables.setdefault(name, {})[key] = moved_row
            else:
                del self._corrections[name, key]
        self.corrected = self.stored
        if tables:
            self.corrected = update_rows(**tables).apply(self.stored)
