"""Logs every alert that the status shows, when it fires and when it resolves.

Code that raises an alert does not log it as well. `alert_changes` decides when a line is due.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping

import trio

from dnslb.daemon.alert_log_fields import AlertSubjects
from dnslb.daemon.alert_log_throttle import (
    LINES_PER_S,
    STABLE_S,
    AlertChange,
    AlertChanges,
    AlertKey,
    Backlog,
)
from dnslb.model.status import MORE, Severity, Status, StatusAlert

TICK_S = 1.0
_LEVELS: Mapping[Severity, int] = {
    "critical": logging.ERROR,
    "warning": logging.WARNING,
    "info": logging.INFO,
}
_EVENT_OF_KIND = {
    "config-refused": "config-refused",
    "frozen": "frozen",
    "not-published": "not-published",
    "zone-error": "zone-error",
    "zone-unknown": "zone-error",
}
REPLACED_EVENTS = frozenset({*_EVENT_OF_KIND.values(), "caught-up", "held"})
"""The event kinds that are logged only at debug level, because an alert reports the same thing.

The alert's log line carries the event's fields.
"""

log = logging.getLogger("dnslb.alerts")


class AlertLog:
    """Writes the alerts of each status to the log. ``mono`` reads the monotonic clock."""

    def __init__(self, mono: Callable[[], float]) -> None:
        self._mono = mono
        self._changes = AlertChanges()
        self._status: Status | None = None
        self._fields_by_alert: dict[AlertKey, dict[str, str]] = {}
        """The load balancer and addresses of each firing alert, for the line that resolves it."""

    def observe(self, status: Status) -> None:
        """Log what changed since the previous status. Costs nothing if the alerts are the same."""
        before, self._status = self._status, status
        if before is None or status.attention is not before.attention:
            self._write(status)

    async def run(self) -> None:
        """Write delayed lines when they become due, until cancelled."""
        while True:
            await trio.sleep(TICK_S)
            if self._status is not None:
                self._write(self._status)

    def _write(self, status: Status) -> None:
        subjects = AlertSubjects(status)
        for line in self._changes.advance(status.attention, self._mono()):
            if isinstance(line, Backlog):
                _log_backlog(line)
                continue
            key = (line.alert.kind, line.alert.subject)
            if line.transition == "resolved":
                _log_resolved(line.alert, self._fields_by_alert.pop(key))
            else:
                self._fields_by_alert[key] = subjects.fields(line.alert)
                _log_active(line, self._fields_by_alert[key])


def _log_active(change: AlertChange, about: Mapping[str, str]) -> None:
    transition, alert = change
    fields = _fields(alert, "firing", about)
    if alert.part_of is not None:
        fields["part_of"] = alert.part_of
    if transition != "updated":
        fields |= _event_fields(alert, about)
    fields["next"] = alert.next
    label: str = transition
    if transition == "flapping":
        label = (
            "firing (flapping; it will be logged as resolved after it stays clear for "
            f"{STABLE_S:g} s)"
        )
    log.log(
        _LEVELS[alert.severity], "alert %s: %s", label, alert.sentence, extra={"fields": fields}
    )


def _log_resolved(alert: StatusAlert, about: Mapping[str, str]) -> None:
    """Log that an alert has resolved.

    The alert's text is left out: it is no longer true, and a log search for it would match.
    """
    fields = _fields(alert, "resolved", about)
    if alert.kind == "not-published" and alert.subject != MORE:
        fields |= _event_fields(alert, about) | {"event": "caught-up"}
    subject = (
        "summary only; single alerts may still fire" if alert.subject == MORE else alert.subject
    )
    log.info("alert resolved: %s (%s)", alert.kind, subject, extra={"fields": fields})


def _log_backlog(backlog: Backlog) -> None:
    kind, severity, alerts = backlog
    log.log(
        _LEVELS[severity],
        "alerts delayed by the log rate limit: %d more alerts of kind %s will be logged at %g "
        "per second, unless they resolve first",
        *(alerts, kind, LINES_PER_S),
        extra={"fields": {"kind": kind, "severity": severity, "delayed": alerts}},
    )


def _fields(alert: StatusAlert, state: str, about: Mapping[str, str]) -> dict[str, str]:
    identity = {"kind": alert.kind, "subject": alert.subject}
    return {**identity, "state": state, "severity": alert.severity, **about}


def _event_fields(alert: StatusAlert, about: Mapping[str, str]) -> dict[str, str]:
    """Return the log fields of the event that corresponds to this alert.

    The alert is logged instead of that event, so it carries the event's fields, which log filters
    may rely on.
    """
    if alert.subject == MORE:
        return {}
    if alert.kind.startswith("held-"):
        addresses = about.get("address", "").replace(",", ", ")
        return {"event": "held", "id": alert.subject, "addresses": addresses}
    if alert.kind == "not-published":
        return {"event": alert.kind, "server": alert.subject.partition(" at ")[2]}
    return {"event": _EVENT_OF_KIND[alert.kind]} if alert.kind in _EVENT_OF_KIND else {}
