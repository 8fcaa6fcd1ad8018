"""Records the alerts that the code under test raises."""

from __future__ import annotations

from dnslb.api.alert_kinds import entry_of
from dnslb.model.views.status import NO_FACTS, AlertFacts


class AlertRecorder:
    """Implements `dnslb.ports.Alerts`, and keeps each severity and text by kind and subject."""

    def __init__(self) -> None:
        self.alerts_by_key: dict[tuple[str, str], tuple[str, str]] = {}

    def put(
        self,
        severity: str,
        kind: str,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts | None = NO_FACTS,
    ) -> None:
        assert severity in entry_of(kind).severities
        self.alerts_by_key[kind, subject] = severity, sentence

    def clear(self, kind: str, subject: str | None = None) -> None:
        for key in [k for k in self.alerts_by_key if k[0] == kind and subject in (None, k[1])]:
            del self.alerts_by_key[key]
