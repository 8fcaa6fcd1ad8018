"""Logs every alert that the status shows, when it fires and when it resolves.

Code that raises an alert does not log it as well. `AlertLogThrottle` decides when a line is due.
"""

import logging
import math
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass

import trio

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.api.alert_titles import alert_title, has_change_id
from dnslb.api.text import plural
from dnslb.daemon.alert_log.fields import AlertSubjectResolver
from dnslb.daemon.alert_log.resolution import (
    OutageRenameDetector,
    find_successor,
    still_true_reason,
)
from dnslb.daemon.alert_log.throttle import (
    LINES_PER_S,
    AlertChange,
    AlertLogThrottle,
    Backlog,
)
from dnslb.incidents.labels import label_of, with_shown_subject
from dnslb.incidents.problems import failed_addresses
from dnslb.incidents.resolution import GetClusterReason, unresolved_reason
from dnslb.model.balancers.discovered_names import table_of
from dnslb.model.views.status import MORE, ControllerStatus, Severity, StatusAlert
from dnslb.net.clock import next_tick

TICK_INTERVAL_S = 1.0
_STEP_DOWN_WINDOW_S = 2.0
"""An alert that ends this soon after the lease is lost ended because only a leader tracks it."""
_LOG_LEVEL_BY_SEVERITY: Mapping[Severity, int] = {
    "critical": logging.ERROR,
    "warning": logging.WARNING,
    "info": logging.INFO,
}
REPLACED_EVENTS = frozenset({"caught-up", *(kind.entry.event for kind in Kind if kind.entry.event)})
"""The event kinds that are logged only at debug level, because an alert reports the same thing.

The alert's log line carries the event's fields.
"""

log = logging.getLogger("dnslb.alerts")


@dataclass(slots=True)
class _LoggedAlert:
    """The details of a firing alert that are needed to log its end."""

    alert: StatusAlert
    """The alert as it was last logged."""
    fields: dict[str, str]
    """The log fields with its subject, load balancer and addresses."""
    addresses: frozenset[str]
    """The addresses that had failed."""
    companion_keys: Container[AlertKey] = ()
    """The alerts of the last status that listed it."""


class AlertLog:
    """Writes the alerts of each status to the log.

    ``mono_clock`` reads the monotonic clock. ``get_unchecked_reason`` takes the kind and subject of
    an ended alert, and returns a clause for its log line if the cluster cannot evaluate it, or else
    "".
    """

    def __init__(
        self,
        mono_clock: Callable[[], float],
        get_unchecked_reason: GetClusterReason = lambda _kind, _subject: "",
    ) -> None:
        self._mono_clock = mono_clock
        self._get_unchecked_reason = get_unchecked_reason
        self._throttle = AlertLogThrottle()
        self._outage_renames = OutageRenameDetector()
        self._status: ControllerStatus | None = None
        self._logged_alerts: dict[AlertKey, _LoggedAlert] = {}
        self._lease_lost_mono = -math.inf
        self._is_stopping = False

    def stop(self) -> None:
        """Stop logging alerts as resolved, because shutdown clears them without fixing anything."""
        self._is_stopping = True

    def observe(self, status: ControllerStatus) -> None:
        """Log what changed since the previous status. Costs nothing if the alerts are the same."""
        old_status, self._status = self._status, status
        if status.lease is not None:
            self._lease_lost_mono = -math.inf
        elif old_status is not None and old_status.lease is not None:
            self._lease_lost_mono = self._mono_clock()
        if old_status is None or status.attention is not old_status.attention:
            self._log_changes(status)

    async def run(self) -> None:
        """Write delayed lines when they become due, until cancelled."""
        while True:
            await trio.sleep_until(next_tick(TICK_INTERVAL_S))
            if self._status is not None:
                self._log_changes(self._status)

    def _log_changes(self, status: ControllerStatus) -> None:
        for old_key, new_key in self._outage_renames.advance(status):
            self._rename(old_key, new_key)
        subjects = AlertSubjectResolver(status)
        for log_entry in self._throttle.advance(status.attention, self._mono_clock()):
            if isinstance(log_entry, Backlog):
                _log_backlog(log_entry)
                continue
            alert = log_entry.alert
            if log_entry.transition == "resolved":
                self._log_ended(self._logged_alerts.pop(alert.key), status)
                continue
            fields = {"subject": alert.subject} | subjects.fields(alert)
            addresses = _addresses_of(alert, fields, status)
            logged = _LoggedAlert(with_shown_subject(alert, status), fields, addresses)
            if (earlier := self._logged_alerts.get(alert.key)) is not None:
                fields["subject"] = earlier.fields["subject"]
                logged.companion_keys = earlier.companion_keys
            self._logged_alerts[alert.key] = logged
            _log_active(log_entry, fields)
        alert_keys = {other_alert.key for other_alert in status.attention}
        for key in alert_keys & self._logged_alerts.keys():
            self._logged_alerts[key].companion_keys = alert_keys

    def _rename(self, old_key: AlertKey, new_key: AlertKey) -> None:
        """Continue a firing alert under another key. Its lines keep their ``subject`` field."""
        if old_key in self._logged_alerts and new_key not in self._logged_alerts:
            self._throttle.rename(old_key, new_key)
            logged = self._logged_alerts.pop(old_key)
            logged.alert = logged.alert._replace(subject=new_key.subject)
            self._logged_alerts[new_key] = logged

    def _log_ended(self, logged: _LoggedAlert, status: ControllerStatus) -> None:
        """Log that an alert has stopped firing."""
        if self._is_stopping:
            return
        alert = logged.alert
        subject_fields = logged.fields
        fields = _alert_log_fields(alert, "resolved", subject_fields)
        lb = subject_fields.get("lb")
        label = label_of(alert, lb)
        if (successor := find_successor(alert, lb, logged.companion_keys, status)) is not None:
            successor = with_shown_subject(successor, status)
            text = f"alert replaced: {_describe_replacement(alert, lb, successor)}"
        elif reason := self._unresolved_reason(logged, status) or still_true_reason(
            alert, subject_fields, status
        ):
            text = f"alert closed: {label}; {reason}"
        else:
            text = f"alert resolved: {label}"
            if lb and lb not in status.loadbalancers:
                name_table = table_of(lb, status.name_tables)
                cause = "is not declared" if name_table else "was removed from the configuration"
                text += f"; {lb} {cause}"
            if alert.kind == Kind.NOT_PUBLISHED and alert.subject != MORE:
                fields |= _event_fields(alert, subject_fields) | {"event": "caught-up"}
        log.info("%s", text, extra={"fields": fields})

    def _unresolved_reason(self, logged: _LoggedAlert, status: ControllerStatus) -> str:
        """Return why an alert that has stopped firing may still be true, or ""."""
        alert = logged.alert
        lb = logged.fields.get("lb", "")
        cluster_reason = self._get_unchecked_reason(alert.kind, alert.subject)
        if not cluster_reason and self._mono_clock() - self._lease_lost_mono < _STEP_DOWN_WINDOW_S:
            cluster_reason = "the next leader raises it again if it still applies"
        if cluster_reason:
            # A change in the cluster ended the alert, so its return does not count as flapping.
            self._throttle.forget(alert.key)
        return unresolved_reason(
            status,
            AlertKey(alert.kind, lb) if lb and has_change_id(alert.kind) else alert.key,
            logged.addresses,
            names=(lb, *alert.facts.names),
            get_cluster_reason=lambda _kind, _subject: cluster_reason,
        )


def _addresses_of(
    alert: StatusAlert, fields: Mapping[str, str], status: ControllerStatus
) -> frozenset[str]:
    view = status.loadbalancers.get(fields.get("lb", ""))
    if view is None or alert.kind == Kind.OUTAGE:
        return frozenset(filter(None, fields.get("address", "").split(",")))
    return failed_addresses(alert, view)


def _describe_replacement(alert: StatusAlert, lb: str | None, successor: StatusAlert) -> str:
    if has_change_id(alert.kind) and successor.kind == alert.kind:
        return f"held change {alert.subject} is now change {successor.subject}"
    is_same = successor.subject == alert.subject
    new_label = alert_title(successor.kind, successor.severity) if is_same else label_of(successor)
    return f"{label_of(alert, lb)}, now reported as: {new_label}"


def _log_active(change: AlertChange, subject_fields: Mapping[str, str]) -> None:
    transition = change.transition
    alert = change.alert
    fields = _alert_log_fields(alert, "firing", subject_fields)
    if alert.part_of is not None:
        fields["part_of"] = alert.part_of
    if transition != "updated":
        fields |= _event_fields(alert, subject_fields)
    fields["next"] = alert.next
    text = f"alert {transition}: {alert.sentence}"
    if transition == "flapping":
        text = f"alert firing: {alert.sentence} (this alert is flapping)"
    elif (old_alert := change.old_alert) is not None and old_alert.sentence == alert.sentence:
        severity_note = f"severity lowered from {old_alert.severity} to {alert.severity}"
        text = f"alert updated: {severity_note}; {alert.sentence}"
    log.log(_LOG_LEVEL_BY_SEVERITY[alert.severity], "%s", text, extra={"fields": fields})


def _log_backlog(backlog: Backlog) -> None:
    kind, severity, alert_count = backlog
    log.log(
        _LOG_LEVEL_BY_SEVERITY[severity],
        "alerts delayed by the log rate limit: %s will be logged at %g per second, unless "
        "resolved first",
        *(plural(alert_count, f"more {kind} alert"), LINES_PER_S),
        extra={"fields": {"kind": kind, "severity": severity, "delayed": alert_count}},
    )


def _alert_log_fields(alert: StatusAlert, state: str, fields: Mapping[str, str]) -> dict[str, str]:
    identity_fields = {"kind": alert.kind, "subject": alert.subject}
    return {**identity_fields, "state": state, "severity": alert.severity, **fields}


def _event_fields(alert: StatusAlert, subject_fields: Mapping[str, str]) -> dict[str, str]:
    """Return the log fields of the event that corresponds to this alert.

    The alert is logged instead of that event, so it carries the event's fields, which log filters
    may rely on.
    """
    event = entry_of(alert.kind).event
    if alert.subject == MORE or not event:
        return {}
    if event == "held":
        addresses = subject_fields.get("address", "").replace(",", ", ")
        return {"event": event, "id": alert.subject, "addresses": addresses}
    if alert.kind == Kind.NOT_PUBLISHED:
        return {"event": event, "server": alert.key.server}
    return {"event": event}
