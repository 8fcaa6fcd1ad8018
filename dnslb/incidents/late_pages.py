"""Turns a page into a warning if its incident ends before a receiver gets it. No I/O.

This happens when dnslb's own network fails: it sees every server as down, and can send the page
only once nothing is left to do. Only the message changes. The incident stays critical, because
another receiver may have the page, and then needs its resolution.

The page is held back until the incident resolves. It is sent as a page after all if one of its
alerts returns meanwhile, or if the incident has not resolved five minutes after its end, for
example because dnslb keeps restarting.

If the receiver has nothing else to be sent while its page is held back, the minute before a
`notify-failed` warning begins again when the retries resume.

After a lost uplink, a retry can reach the receiver before dnslb has seen the recovery. That message
is still a page.
"""

from dataclasses import replace

from dnslb.incidents.notification import Notification
from dnslb.model.current_time import Now

SHORT_INCIDENT_S = 300.0
"""An incident that has lasted this long pages even after its end."""
RESOLUTION_WAIT_S_MAX = 300.0
"""How long a page is held back after the end. Restarts or missing data can prevent a resolution."""


def downgrade_if_late(message: Notification, now: Now) -> Notification | None:
    """Return a due message, a warning in its place, or None while its alerts may still return."""
    incident = message.incident
    if not _is_late_page(message):
        return message
    if not incident.problems:
        return _as_warning(message)
    if incident.returns or abs(now.wall - incident.ended_wall) >= RESOLUTION_WAIT_S_MAX:
        return message
    return None


def _is_late_page(message: Notification) -> bool:
    incident = message.incident
    is_page = message.state == "firing" and incident.severity == "critical"
    was_short = 0 < incident.ended_wall < incident.since_wall + SHORT_INCIDENT_S
    return is_page and was_short and not incident.sent_wall


def _as_warning(page: Notification) -> Notification:
    return replace(
        page,
        incident=replace(page.incident, severity="warning"),
        alerts=tuple(alert._replace(severity="warning") for alert in page.alerts),
        is_late_page=True,
    )
