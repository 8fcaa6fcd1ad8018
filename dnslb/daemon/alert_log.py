"""Logs every alert that the status shows, when it fires and when it resolves.

Code that raises an alert does not log it as well. `alert_changes` decides when a line is due.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Mapping

import trio

from dnslb.daemon.alert_log_fields import AlertSubjects
from dnslb.daemon.alert_log_resolution import quote_alert, successor_kind, why_unresolved
from dnslb.daemon.alert_log_throttle import (
    LINES_PER_S,
    AlertChange,
    AlertChanges,
    AlertKey,
    Backlog,
)
from dnslb.decide.explanations import plural
from dnslb.model.status import MORE, Severity, Status, StatusAlert

TICK_S = 1.0
_STEP_DOWN_S = 2.0
"""An alert that ends this soon after the lease is lost ended because only a leader tracks it."""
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
    """Writes the alerts of each status to the log.

    ``mono`` reads the monotonic clock. ``is_former_leaders`` returns whether the alert with a given
    kind and subject came from another member that has just lost its leadership.
    """

    def __init__(
        self,
        mono: Callable[[], float],
        is_former_leaders: Callable[[str, str], bool] = lambda _kind, _subject: False,
    ) -> None:
        self._mono = mono
        self._is_former_leaders = is_former_leaders
        self._changes = AlertChanges()
        self._status: Status | None = None
        self._fields_by_alert: dict[AlertKey, dict[str, str]] = {}
        """The load balancer and addresses of each firing alert, for the line that resolves it."""
        self._lease_lost_mono = -math.inf
        self._is_stopping = False

    def stop(self) -> None:
        """Stop logging alerts as resolved, because shutdown clears them without fixing anything."""
        self._is_stopping = True

    def observe(self, status: Status) -> None:
        """Log what changed since the previous status. Costs nothing if the alerts are the same."""
        before, self._status = self._status, status
        if status.lease is not None:
            self._lease_lost_mono = -math.inf
        elif before is not None and before.lease is not None:
            self._lease_lost_mono = self._mono()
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
        lines = self._changes.advance(status.attention, self._mono())
        active = {(row.kind, row.subject) for row in status.attention} if lines else set()
        # A held change gets a new id, and therefore a new alert, whenever its addresses change.
        newly_held = {
            (line.alert.kind, subjects.fields(line.alert).get("lb")): (
                f"the alert for change {line.alert.subject}"
            )
            for line in lines
            if isinstance(line, AlertChange) and _is_new_held_change(line)
        }
        for line in lines:
            if isinstance(line, Backlog):
                _log_backlog(line)
                continue
            key = (line.alert.kind, line.alert.subject)
            if line.transition == "resolved":
                about = self._fields_by_alert.pop(key)
                kind = successor_kind(line.alert, active, status, about.get("lb"))
                successor = (
                    f"the {kind} alert" if kind else newly_held.get((key[0], about.get("lb")))
                )
                self._log_ended(line.alert, about, successor, status)
            else:
                self._fields_by_alert[key] = subjects.fields(line.alert)
                _log_active(line, self._fields_by_alert[key])

    def _log_ended(
        self, alert: StatusAlert, about: Mapping[str, str], successor: str | None, status: Status
    ) -> None:
        """Log that an alert has ended; ``successor`` names the alert that replaced it, if any."""
        if self._is_stopping:
            return
        fields = _fields(alert, "resolved", about)
        quoted, lb = quote_alert(alert), about.get("lb")
        key = (alert.kind, alert.subject)
        if successor is not None:
            text = f"alert replaced: {quoted} is superseded by {successor}"
        elif self._mono() - self._lease_lost_mono < _STEP_DOWN_S:
            self._changes.forget(key)
            text = (
                "alert closed: this instance is no longer the leader; the next leader will "
                f"recheck {quoted}"
            )
        elif self._is_former_leaders(*key):
            self._changes.forget(key)
            text = f"alert closed: leadership changed; the next leader will recheck {quoted}"
        elif (why := why_unresolved(alert, status)) is not None:
            text = f"alert closed: {why}"
        else:
            text = f"alert resolved: was {quoted}"
            if lb and lb not in status.loadbalancers:
                text += f"; {lb} was removed from the configuration"
            if alert.kind == "not-published" and alert.subject != MORE:
                fields |= _event_fields(alert, about) | {"event": "caught-up"}
        log.info("%s", text, extra={"fields": fields})


def _is_new_held_change(change: AlertChange) -> bool:
    """Return whether an alert has just fired whose subject is the id of a held change."""
    transition, alert = change
    is_about_id = alert.kind != "held-return" and alert.subject != MORE
    return transition == "firing" and alert.kind.startswith("held-") and is_about_id


def _log_active(change: AlertChange, about: Mapping[str, str]) -> None:
    transition, alert = change
    fields = _fields(alert, "firing", about)
    if alert.part_of is not None:
        fields["part_of"] = alert.part_of
    if transition != "updated":
        fields |= _event_fields(alert, about)
    fields["next"] = alert.next
    text = f"alert {transition}: {alert.sentence}"
    if transition == "flapping":
        text = f"alert firing: {alert.sentence} (this alert is flapping)"
    log.log(_LEVELS[alert.severity], "%s", text, extra={"fields": fields})


def _log_backlog(backlog: Backlog) -> None:
    kind, severity, alerts = backlog
    log.log(
        _LEVELS[severity],
        "alerts delayed by the log rate limit: %s will be logged at %g per second, unless "
        "resolved first",
        *(plural(alerts, f"more {kind} alert"), LINES_PER_S),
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
