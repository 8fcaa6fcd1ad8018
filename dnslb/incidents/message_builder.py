"""Builds the notification that is due for one incident. No I/O.

A receiver may be unreachable for longer than an alert fires. A message therefore also lists the
alerts that ended before they were delivered, which `remember_undelivered` keeps.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.api.codec import to_time
from dnslb.incidents.display import (
    shown_alerts,
    stored_alert,
    stored_unsent_alerts,
    summary_of,
    to_unsent,
)
from dnslb.incidents.group import ESCALATION, AlertGroup
from dnslb.incidents.notification import Notification, firing_notes
from dnslb.incidents.problems import Problem, fires
from dnslb.incidents.receipts import Recipient
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import SEVERITIES, Severity, StatusAlert

_STORED_UNSENT_MAX = 100
"""More than a message lists, so that it still says that there are others."""


def remember_undelivered(group: AlertGroup, problems: Mapping[AlertKey, Problem], now: Now) -> None:
    """Keep the firing alerts of an unsent incident, which may end before it is delivered."""
    if not group.incident.unsent:
        return
    for key, severity in group.members.items():
        if fires(problems, key, severity) and group.has_cause_of(problems[key]):
            group.undelivered[key] = (problems[key], now.wall)
    by_key = {unsent.key: unsent for unsent in group.inherited_unsent}
    for alert in shown_alerts(problem for problem, _ in group.undelivered.values()):
        by_key[alert.key] = to_unsent(alert)
    # The rarest kinds come first, because a message lists only its first alerts.
    counts = Counter(kind for kind, _ in by_key)
    unsent = sorted(by_key.values(), key=lambda alert: counts[alert.kind])
    group.update(unsent_alerts=tuple(unsent[:_STORED_UNSENT_MAX]))


class MessageBuilder:
    """Builds the messages of the incident ``group`` from the current ``problems``.

    ``group_by_key`` has the incident of each alert, since an alert may have moved to another one.
    """

    def __init__(
        self,
        group: AlertGroup,
        problems: Mapping[AlertKey, Problem],
        group_by_key: Mapping[AlertKey, AlertGroup],
    ) -> None:
        self._group = group
        self._problems = problems
        self._group_by_key = group_by_key

    def due_message(
        self, incident: Incident, now: Now, remind_s: float | None, recipient: Recipient
    ) -> Notification | None:
        """Return the message that is due, if any. ``incident`` is as ``recipient`` knows it."""
        # A receiver may ignore the resolution of an incident that it does not know.
        if incident.unsent and (incident.problems or incident.severity == "critical"):
            return self._firing_message(incident, recipient)
        if not incident.problems:
            return Notification(incident, "resolved", recipient=recipient)
        if remind_s and incident.severity == "critical":
            age_s = now.wall - (incident.sent_wall or incident.since_wall)
            if age_s >= remind_s and self._group.is_firing(self._problems):
                return self._reminder(incident, recipient)
        return None

    def _firing_message(self, incident: Incident, recipient: Recipient) -> Notification:
        notes = firing_notes(incident)
        alerts = self._alerts_to_send(incident)
        firing = {key: self._problems[key] for key in self._group.members if key in self._problems}
        harms = tuple(p.harm for key, p in firing.items() if p.harm and p.root != key)
        current = _with_hold_summary(incident, alerts)
        return Notification(
            current, "firing", alerts, notes=notes, harms=harms, recipient=recipient
        )

    def _reminder(self, incident: Incident, recipient: Recipient) -> Notification:
        alerts = shown_alerts(self._group.firing(self._problems))
        # The alert that opened the incident may have ended.
        current = replace(incident, summary=summary_of(alerts[0], len(alerts) - 1))
        return Notification(current, "firing", alerts, is_reminder=True, recipient=recipient)

    def _alerts_to_send(self, incident: Incident) -> tuple[StatusAlert, ...]:
        """Return an incident's firing alerts, and those that ended before they were delivered."""
        firing = filter(self._group.has_cause_of, self._group.firing(self._problems))
        by_key = {alert.key: alert for alert in shown_alerts(firing)}
        for alert in self._ended_alerts():
            newer_alert = by_key.get(alert.key)
            if newer_alert is None or (newer_alert.severity, alert.severity) == ESCALATION:
                by_key[alert.key] = alert
        alerts = list(by_key.values())
        # An earlier leader may have been the only one to see the alert in the title.
        if not alerts or not (incident.sent_wall or any(r.kind == incident.kind for r in alerts)):
            alerts.append(stored_alert(incident))
        unsent = (
            alert
            for alert in self._group.inherited_unsent
            if not self._fires_elsewhere(alert.key, alert.severity)
        )
        origin = "before a restart or leader change"
        alerts += stored_unsent_alerts(incident, unsent, tuple(alerts), origin)
        if incident.kind == Kind.FAILOVER_BLOCKED and incident.sent_wall:
            # The obstacle is the news, and a message lists only its first alerts.
            alerts.sort(key=lambda alert: alert.kind == Kind.FAILOVER_BLOCKED)
        return tuple(sorted(alerts, key=lambda alert: SEVERITIES.index(alert.severity)))

    def _ended_alerts(self) -> Iterator[StatusAlert]:
        """Yield an incident's undelivered alerts that have ended, the latest first.

        One that now has a cause outside the incident counts too, since that cause may never be
        notified, unless it only continues another of the incident's alerts.
        """
        group = self._group
        by_end_time: dict[float, list[Problem]] = {}
        for key, (problem, seen_wall) in group.undelivered.items():
            is_firing = group.incident.problems and fires(self._problems, key, problem.severity)
            is_listed = (
                is_firing
                and key in group.members
                and (problem.continues or group.has_cause_of(self._problems[key]))
            )
            if not (is_listed or self._fires_elsewhere(key, problem.severity)):
                by_end_time.setdefault(seen_wall, []).append(problem)
        for seen_wall in sorted(by_end_time, reverse=True):
            for alert in shown_alerts(by_end_time[seen_wall]):
                yield alert._replace(sentence=f"{alert.sentence} (as of {to_time(int(seen_wall))})")

    def _fires_elsewhere(self, key: AlertKey, severity: Severity) -> bool:
        """Return whether a problem that has left the incident is in another one, no less severe."""
        other = self._group_by_key.get(key, self._group)
        is_elsewhere = other is not self._group and other.members[key] in (severity, "critical")
        return is_elsewhere and fires(self._problems, key, severity)


def _with_hold_summary(incident: Incident, alerts: Sequence[StatusAlert]) -> Incident:
    """Update the summary of a repeated page whose outage has become only a held withdrawal."""
    if incident.sent_wall and alerts[0].facts.is_only_held:
        return replace(incident, summary=summary_of(alerts[0], len(alerts) - 1))
    return incident
