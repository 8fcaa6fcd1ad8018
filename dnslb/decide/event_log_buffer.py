"""Collects the controller's event log entries and counters."""

from __future__ import annotations

from dnslb.decide.events_and_actions import Action, Log
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Failure
from dnslb.model.views.status import LogEntry

_REFUSAL_LOG_INTERVAL_S = 300.0
"""The minimum time between two log entries for the same repeated refusal."""


class EventLogBuffer:
    """Buffers event log entries until the end of a pass, and counts events since startup."""

    def __init__(self) -> None:
        # The counters, keyed by ``name`` or ``name:label``.
        self.counters: dict[str, float] = {}
        self._entries: list[LogEntry] = []
        self._refusals: dict[str, float] = {}

    def count(self, name: str, label: str = "") -> None:
        key = f"{name}:{label}" if label else name
        self.counters[key] = self.counters.get(key, 0) + 1

    def log(self, kind: str, message: str, now: Now, **fields: object) -> None:
        self._entries.append(LogEntry(now.wall, kind, message, fields))

    def log_failure(
        self, kind: str, message: str, failure: Failure, now: Now, **fields: object
    ) -> None:
        """Log a provider failure.

        A refusal that is retried frequently is logged only once per `_REFUSAL_LOG_INTERVAL_S`.
        """
        if failure.kind == "refused" and failure.refused_s_max is not None:
            oldest_mono = now.mono - _REFUSAL_LOG_INTERVAL_S
            self._refusals = {m: at for m, at in self._refusals.items() if at > oldest_mono}
            if message in self._refusals:
                return
            self._refusals[message] = now.mono
        self.log(kind, message, now, **fields)

    def drain(self) -> list[Action]:
        """Return the entries logged since the last call, as `Log` actions."""
        entries, self._entries = self._entries, []
        return [Log(entry) for entry in entries]
