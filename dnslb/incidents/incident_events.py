"""Turns the changes of the open incidents into log events, for the journal. No I/O.

Every member logs the incidents that it knows of, so that their history outlives any one member.
Each event describes its incident completely, because a reader may not have the earlier ones.
"""

from collections.abc import Callable, Container, Iterable

from msgspec import UNSET

from dnslb.api.alert_kinds import entry_of
from dnslb.api.codec import to_time
from dnslb.api.text import first_sentence
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import SEVERITIES, OpenIncident

INCIDENT_EVENT = "incident"


def known_impact(incident: Incident) -> bool | None:
    """Return whether an incident has affected clients, or None if dnslb cannot tell."""
    if incident.affects_clients is True:
        return True
    kinds = {incident.kind, *(alert.kind for alert in incident.problems)}
    is_possible = any(entry_of(kind).may_affect_clients for kind in kinds)
    return None if is_possible or incident.affects_clients is UNSET else False


def affected_names(incident: Incident, lb_names: Container[str]) -> frozenset[str]:
    """Return the load balancers that an incident's current alerts are about."""
    keys = (alert.key for alert in incident.problems)
    return frozenset(key.name for key in keys if key.name in lb_names)


def incident_fields(incident: OpenIncident) -> dict[str, object]:
    return {
        "incident": incident.id,
        "severity": incident.severity,
        "title": incident.title,
        "cause": incident.summary,
        "since": to_time(incident.since_wall),
        "ended_at": None if incident.ended_wall is None else to_time(incident.ended_wall),
        "affected_clients": incident.affects_clients,
    }


class IncidentEventLogger:
    """Logs when an incident opens, worsens and resolves. A restart repeats the open ones."""

    def __init__(self, record_event: Callable[..., None]) -> None:
        self._record_event = record_event
        self._incidents: dict[str, OpenIncident] = {}

    def observe(self, incidents: Iterable[OpenIncident]) -> None:
        previous = self._incidents
        self._incidents = {}
        for current in incidents:
            incident = current
            if (old := previous.pop(incident.id, None)) is not None:
                # The resolution also concerns the names that recovered earlier.
                incident = current._replace(names=old.names | current.names)
            self._incidents[incident.id] = incident
            if old is None:
                self._log("opened", incident, incident.summary)
            elif SEVERITIES.index(incident.severity) < SEVERITIES.index(old.severity):
                self._log("worsened", incident, incident.summary)
            elif incident.affects_clients and not old.affects_clients:
                self._log("worsened", incident, "it now affects clients")
            elif incident.title != old.title:  # A name has lost its last healthy address.
                self._log("worsened", incident, incident.summary)
        for incident in previous.values():
            self._log("resolved", incident, incident.title)

    def _log(self, phase: str, incident: OpenIncident, detail: str) -> None:
        message = f"{incident.id} {phase} ({incident.severity}): {first_sentence(detail)}"
        self._record_event(
            INCIDENT_EVENT,
            message,
            phase=phase,
            names=sorted(incident.names),
            **incident_fields(incident),
        )
