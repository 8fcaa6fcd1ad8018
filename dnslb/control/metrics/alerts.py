"""Reduces alerts and incidents to the series on which Prometheus pages."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_title, display_subject, outage_subject
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import NO_FACTS, SEVERITIES, StatusAlert

INCIDENT_LABELS = ("id", "scope", "severity", "kind", "title", "subject", "cause")
INCIDENTS_PER_SCOPE_MAX = 100
"""The maximum number of incidents of each scope that get a series."""
_CAUSE_LENGTH_MAX = 300


def incident_series(incidents: Iterable[tuple[str, Incident]]) -> dict[tuple[str, ...], int]:
    """Return the number of alerts of each open incident, given with its scope, by its labels.

    ``incidents`` are in the order in which they opened, so only a critical one displaces another.
    """
    series: dict[tuple[str, ...], int] = {}
    scope_counts: Counter[str] = Counter()
    for scope, incident in sorted(incidents, key=lambda pair: SEVERITIES.index(pair[1].severity)):
        scope_counts[scope] += 1
        if scope_counts[scope] <= INCIDENTS_PER_SCOPE_MAX:
            cause = incident.summary
            if len(cause) > _CAUSE_LENGTH_MAX:
                cause = f"{cause[: _CAUSE_LENGTH_MAX - 3]}..."
            title = alert_title(incident.kind, incident.severity)
            identity = (incident.kind, title, incident.subject or "dnslb")
            series[incident.id, scope, incident.severity, *identity, cause] = len(incident.problems)
    return series


def root_cause_counts(alerts: Sequence[StatusAlert]) -> dict[tuple[str, str, str, str], int]:
    """Count the critical and warning root causes by kind, severity, title and subject.

    Several alerts of a kind share the subject of the oldest, because a new label value would be a
    new page.
    """
    urgent_alerts = [alert for alert in alerts if alert.severity != "info"]
    root_cause_subjects = {alert.subject for alert in urgent_alerts if alert.part_of is None}
    alerts_by_key: dict[tuple[str, str], list[StatusAlert]] = {}
    for alert in urgent_alerts:
        if alert.part_of not in root_cause_subjects:
            alerts_by_key.setdefault((alert.kind, alert.severity), []).append(alert)
    counts_by_labels = {}
    for (kind, severity), group_alerts in alerts_by_key.items():
        subject = _alert_subject(group_alerts[0]) or "dnslb"
        count = sum((alert.facts or NO_FACTS).omitted_count or 1 for alert in group_alerts)
        counts_by_labels[kind, severity, alert_title(kind, severity), subject] = count
    return counts_by_labels


def _alert_subject(alert: StatusAlert) -> str:
    facts = alert.facts or NO_FACTS
    if alert.kind == Kind.OUTAGE:
        return outage_subject(alert.subject, alert.severity, facts.names)
    return facts.shown_subject or display_subject(alert.kind, alert.subject, facts.server)
