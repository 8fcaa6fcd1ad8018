"""Chooses the alerts and the title that stand for an incident's problems."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from dnslb.alerts.problems import Problem
from dnslb.alerts.root_causes import Key, key_of
from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_label, display_subject, has_change_id, outage_subject
from dnslb.model.grouping import group_by
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import MORE, NO_FACTS, SEVERITIES, StatusAlert


def shown_alerts(problems: Iterable[Problem]) -> tuple[StatusAlert, ...]:
    """Return the root causes of ``problems``, the most severe and then the oldest first."""
    ordered = sorted(problems, key=lambda p: (SEVERITIES.index(p.severity), p.alert.since_wall))
    return tuple(map(_shared_alert, group_by(ordered, lambda p: key_of(p.alert)).values()))


def _shared_alert(problems: Sequence[Problem]) -> StatusAlert:
    """Return the alert that problems share, titled with only the names that are most affected."""
    alert = problems[0].alert
    worst = [problem for problem in problems if problem.name and problem.severity == alert.severity]
    outages = [problem for problem in worst if problem.root[0] != Kind.HELD_WITHDRAWAL]
    names = sorted({problem.name for problem in outages or worst})
    is_outage = alert.kind == Kind.OUTAGE
    if not is_outage or alert.facts is None or (alert.facts.shown_subject and not names):
        return alert
    origins = {origin for problem in problems for origin in problem.origins}
    sole_origin = origins.pop() if len(origins) == 1 else ""
    subject = outage_subject(sole_origin, alert.severity, names or alert.facts.names)
    facts = alert.facts._replace(shown_subject=subject, is_only_held=bool(worst) and not outages)
    return alert._replace(facts=facts)


def stored_alert(incident: Incident) -> StatusAlert:
    """Return the root cause of an incident whose alerts this leader has not seen yet."""
    return StatusAlert(
        incident.severity,
        incident.kind,
        incident.subject,
        incident.since_wall,
        incident.summary,
        "run dnslbctl status",
        facts=NO_FACTS._replace(shown_subject=incident.subject),
    )


def stored_peer_alerts(incident: Incident, keys: Sequence[Key]) -> Iterator[StatusAlert]:
    """Yield other alerts of such an incident, of which only the keys are stored.

    The rarest kinds come first, because a message lists only its first alerts.
    """
    counts = Counter(kind for kind, _ in keys)
    for kind, subject in sorted(keys, key=lambda key: counts[key[0]]):
        shown_subject = _stored_subject(kind, subject)
        label = alert_label(kind, incident.severity, shown_subject)
        yield stored_alert(incident)._replace(
            kind=kind,
            subject=subject,
            sentence=f"{label} was raised before a restart or leader change",
            facts=NO_FACTS,
        )


def _stored_subject(kind: str, subject: str) -> str:
    """Return a stored subject for display. A held change is stored under its RRset, not its id."""
    return subject if has_change_id(kind) and subject != MORE else display_subject(kind, subject)


def completed(incident: Incident) -> Incident:
    """Return a stored incident with what older releases did not store."""
    if not incident.affects_clients and any(p[0] == Kind.ALL_DOWN for p in incident.problems):
        incident = replace(incident, affects_clients=incident.severity == "critical")
    if incident.kind:
        return incident
    if not incident.problems:
        return replace(incident, title=incident.title or "an earlier alert")
    kind, subject, severity = min(incident.problems, key=lambda entry: SEVERITIES.index(entry[2]))
    label = _stored_subject(kind, subject)
    title = incident.title or alert_label(kind, severity, label)
    other_count = len(incident.problems) - 1
    return replace(incident, title=title, kind=kind, subject=label, others=other_count)
