"""Keeps a step of the wall clock from changing the age of the stored timers (`safety.md` 4.15)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from dnslb.model.current_time import Now
from dnslb.model.state.facts import TIMER_TABLE_NAMES, Facts, RecordFacts
from dnslb.model.state.stored_failures import StoredTimer


class SteppedTimers:
    """Presents the rows that were stored before a step as if they had been stored after it.

    A correction lasts until its row changes. The lease holder stores the corrected rows.
    """

    def __init__(self) -> None:
        self.facts = Facts()
        """The stored facts, with the corrections."""
        self._stored_facts = self.facts
        # By table and key, each row as it is stored, and as it is corrected.
        self._corrections: dict[tuple[str, str], tuple[StoredTimer, StoredTimer]] = {}

    def use_stored(self, facts: Facts) -> None:
        if facts is not self._stored_facts:
            self._stored_facts = facts
            self._apply_corrections()

    def on_clock_step(self, step_s: float, now: Now) -> None:
        """Correct the rows that had not expired before the wall clock moved by ``step_s``."""
        unstepped = now._replace(wall=now.wall - step_s)
        for name in TIMER_TABLE_NAMES:
            for key, row in self.facts.table(name).items():
                if not row.is_expired(unstepped):
                    moved_row = replace(row, stored_wall=now.wall - row.elapsed_s(unstepped))
                    self._corrections[name, key] = (self._stored_facts.table(name)[key], moved_row)
        self._apply_corrections()

    def _apply_corrections(self) -> None:
        tables: dict[str, dict[str, Any]] = {}
        for (name, key), (stored_row, moved_row) in list(self._corrections.items()):
            if self._stored_facts.table(name).get(key) == stored_row:
                tables.setdefault(name, {})[key] = moved_row
            else:
                del self._corrections[name, key]
        self.facts = self._stored_facts
        if tables:
            self.facts = RecordFacts(Facts(**tables)).apply(self._stored_facts)
