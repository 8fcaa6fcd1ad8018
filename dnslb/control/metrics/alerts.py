"""Reduces alerts and incidents to the series on which Prometheus pages."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_title, display_subject, outage_subject
from dnslb.api.codec import to_time
from dnslb.api.text import plural
from dnslb.control.metrics.alert_text import STATUS_STEP, public_summary, public_text
from dnslb.incidents.labels import label_of
from dnslb.model.checks.check_secrets import without_digests
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import MORE, SEVERITIES, LoadBalancerView, StatusAlert

INCIDENT_LABELS = ("id", "scope", "severity", "kind", "title", "subject", "cause")
UPDATE_LABELS = ("id", "headline", "cause", "impact")
INCIDENTS_PER_SCOPE_MAX = 100
"""The maximum number of incidents of each scope that get a series."""
_TEXT_LENGTH_MAX = 300

type GetCurrentAlerts = Callable[[str], Sequence[StatusAlert] | None]
"""Returns the firing alerts of the incident with an id; None if another instance tracks it."""


def _exported(incidents: Iterable[tuple[str, Incident]]) -> Iterator[tuple[str, Incident]]:
    """Yield the incidents that get a series, each with its scope.

    ``incidents`` are in the order in which they opened, so only a critical one displaces another.
    """
    scope_counts: Counter[str] = Counter()
    for scope, incident in sorted(incidents, key=lambda pair: SEVERITIES.index(pair[1].severity)):
        scope_counts[scope] += 1
        if scope_counts[scope] <= INCIDENTS_PER_SCOPE_MAX:
            yield scope, incident


def _label_values(*texts: str) -> tuple[str, ...]:
    """Return a series' labels without the digests of secrets, which would confirm a guess."""
    return tuple(map(without_digests, texts))


def _shorten(text: str) -> str:
    return text if len(text) <= _TEXT_LENGTH_MAX else f"{text[: _TEXT_LENGTH_MAX - 3]}..."


def incident_series(incidents: Iterable[tuple[str, Incident]]) -> dict[tuple[str, ...], int]:
    """Return the number of alerts of each open incident, given with its scope, by its labels."""
    series: dict[tuple[str, ...], int] = {}
    for scope, incident in _exported(incidents):
        title = alert_title(incident.kind, incident.severity)
        identity = (incident.kind, title, incident.subject or "dnslb")
        cause = _shorten(public_summary(incident))
        labels = _label_values(incident.id, scope, incident.severity, *identity, cause)
        series[labels] = len(incident.problems)
    return series


def worsened_series(incidents: Iterable[tuple[str, Incident]]) -> dict[str, int]:
    """Return a series for each incident that began to affect clients after it had opened."""
    return {incident.id: 1 for _, incident in _exported(incidents) if incident.has_worsened}


def update_series(
    incidents: Iterable[tuple[str, Incident]],
    get_current_alerts: GetCurrentAlerts,
    get_impact: Callable[[], str],
    views: Mapping[str, LoadBalancerView],
) -> dict[tuple[str, ...], int]:
    """Return a series with the `UPDATE_LABELS` of each incident that this instance tracks."""
    series: dict[tuple[str, ...], int] = {}
    for _, incident in _exported(incidents):
        if (alerts := get_current_alerts(incident.id)) is not None:
            impact = _shorten(get_impact()) if incident.has_worsened and alerts else ""
            series[_label_values(incident.id, *_describe_now(incident, alerts, views), impact)] = 1
    return series


def _describe_now(
    incident: Incident, alerts: Sequence[StatusAlert], views: Mapping[str, LoadBalancerView]
) -> tuple[str, str]:
    """Return an incident's headline, which is "" while its title is true, and its cause."""
    if alerts:
        alert = alerts[0]
        label = label_of(alert)
        sentence, step = public_text(alert, views)
        others = f" (and {plural(len(alerts) - 1, 'other alert')})" if alerts[1:] else ""
        cause = f"Cause: {_shorten(sentence).removesuffix('.')}{others}."
        # A shortened command would fail, or do only part of its work.
        if without_digests(_shorten(step)) != step:
            step = STATUS_STEP
        next_step = f" Next step: {step}" if step else ""
        return "" if label == incident.title else f"Now: {label}", cause + next_step
    origin = f"When it began: {_shorten(public_summary(incident))}"
    if incident.ended_wall:
        ending = f"Its alerts ended at {to_time(int(incident.ended_wall))}."
        return f"Recovered: {incident.title}", f"{ending} {origin}"
    return f"State unknown: {incident.title}", f"dnslb cannot confirm a recovery. {origin}"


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
        count = sum(alert.facts.omitted_count or 1 for alert in group_alerts)
        counts_by_labels[kind, severity, alert_title(kind, severity), subject] = count
    return counts_by_labels


def namespace_alert_series(alerts: Iterable[StatusAlert]) -> dict[tuple[str, str, str, str], int]:
    """Count the critical alerts and warnings of teams by namespace, kind, severity and subject.

    Consequences count too, because their cause may concern several teams, or only the operator.
    """
    return Counter(
        (alert.facts.namespace, alert.kind, alert.severity, _alert_subject(alert))
        for alert in alerts
        if alert.severity != "info" and alert.facts.namespace
    )


def unstable_series(alerts: Iterable[StatusAlert]) -> dict[tuple[str, str], int]:
    """Return a series for each listed alert of the kind `unstable`, by severity and subject."""
    return {
        (a.severity, a.subject): 1 for a in alerts if a.kind == Kind.UNSTABLE and a.subject != MORE
    }


def _alert_subject(alert: StatusAlert) -> str:
    facts = alert.facts
    if alert.kind == Kind.OUTAGE:
        return outage_subject(alert.subject, alert.severity, facts.names)
    subject = facts.shown_subject or display_subject(alert.kind, alert.subject, facts.server)
    return without_digests(subject)
