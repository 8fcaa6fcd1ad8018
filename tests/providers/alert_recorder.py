"""Records the alerts that the code under test raises."""

from dnslb.api.alert_kinds import entry_of
from dnslb.model.state.notified_incidents import OpenAlert
from dnslb.model.views.status import NO_FACTS, AlertFacts


class AlertRecorder:
    """Implements `dnslb.ports.Alerts`, and keeps each severity and text by kind and subject."""

    def __init__(self) -> None:
        self.alerts_by_key: dict[tuple[str, str], tuple[str, str]] = {}
        self.open_by_kind: dict[str, dict[str, OpenAlert]] = {}

    def in_open_incidents(self, kind: str) -> dict[str, OpenAlert]:
        return self.open_by_kind.get(kind, {})

    def open_incidents(self) -> None:
        """Give each firing alert an incident that began at time 0."""
        for (kind, subject), (severity, _) in self.alerts_by_key.items():
            self.open_by_kind.setdefault(kind, {})[subject] = OpenAlert(severity, 0.0)

    def restart(self) -> None:
        """Lose the firing alerts, and keep only their incidents."""
        self.open_incidents()
        self.alerts_by_key.clear()

    def put(
        self,
        severity: str,
        kind: str,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts = NO_FACTS,
    ) -> None:
        assert severity in entry_of(kind).severities
        self.alerts_by_key[kind, subject] = severity, sentence

    def clear(self, kind: str, subject: str | None = None) -> None:
        for key in [k for k in self.alerts_by_key if k[0] == kind and subject in (None, k[1])]:
            del self.alerts_by_key[key]
