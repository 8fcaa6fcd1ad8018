"""Decides whether an operator's acknowledgement of an incident still applies.

An acknowledgement is a `Window` whose subject is the incident's id. It stops reminders, and shows
who has taken the incident. It covers only what the operator could know, so it lapses as soon as
the incident has news for its receivers. That includes a later incident with the same id.
"""

from collections.abc import Mapping

from dnslb.model.views.status import ControllerStatus
from dnslb.model.windows import Window

ACK_DEFAULT_S = 8 * 3600.0


def find_ack(
    windows: Mapping[str, Window], incident_id: str, changed_wall: float, now_wall: float
) -> Window | None:
    """Return the acknowledgement in effect for an open incident, given its last change."""
    for window in windows.values():
        is_for_incident = window.kind == "ack" and window.subject == incident_id
        if is_for_incident and changed_wall <= window.start_wall and not window.has_ended(now_wall):
            return window
    return None


def acks_by_incident(status: ControllerStatus, now_wall: float) -> dict[str, Window]:
    """Return the acknowledgements in effect for the incidents that this instance has open."""
    windows = status.operator.windows
    return {
        incident.id: ack
        for incident in status.incidents
        if (ack := find_ack(windows, incident.id, incident.changed_wall, now_wall))
    }
