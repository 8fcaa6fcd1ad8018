"""Chooses the alerts and the title that stand for an incident's problems."""

from collections.abc import Iterable, Iterator, Sequence

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import display_subject, outage_subject
from dnslb.api.text import plural
from dnslb.incidents.labels import label_of
from dnslb.incidents.problems import Problem
from dnslb.model.grouping import group_by
from dnslb.model.state.notified_incidents import Incident, UnsentAlert
from dnslb.model.views.status import NO_FACTS, SEVERITIES, StatusAlert


def shown_alerts(problems: Iterable[Problem]) -> tuple[StatusAlert, ...]:
    """Return the root causes of ``problems``, the most severe and then the oldest first."""
    ordered = sorted(problems, key=lambda p: (SEVERITIES.index(p.severity), p.alert.since_wall))
    return tuple(map(_shared_alert, group_by(ordered, lambda p: p.alert.key).values()))


def _shared_alert(problems: Sequence[Problem]) -> StatusAlert:
    """Return the alert that problems share, titled with only the names that are most affected."""
    alert = problems[0].alert
    if alert.facts.parts:
        alert = _without_unrelated_parts(alert, problems)
    worst = [problem for problem in problems if problem.name and problem.severity == alert.severity]
    outages = [problem for problem in worst if problem.root.kind != Kind.HELD_WITHDRAWAL]
    names = sorted({problem.name for problem in outages or worst})
    is_outage = alert.kind == Kind.OUTAGE
    if not is_outage or (alert.facts.shown_subject and not names):
        return alert
    origins = {origin for problem in problems for origin in problem.origins}
    sole_origin = origins.pop() if len(origins) == 1 else ""
    subject = outage_subject(sole_origin, alert.severity, names or alert.facts.names)
    facts = alert.facts._replace(shown_subject=subject, is_only_held=bool(worst) and not outages)
    return alert._replace(facts=facts)


def _without_unrelated_parts(alert: StatusAlert, problems: Iterable[Problem]) -> StatusAlert:
    """Return an outage's alert with the text of only those parts that ``problems`` are about."""
    subjects = {problem.root.name for problem in problems}
    parts = [part for part in alert.facts.parts if not subjects.isdisjoint(part.facts.covers)]
    if len(parts) in (0, len(alert.facts.parts)):
        return alert
    facts = alert.facts._replace(
        name=parts[0].facts.name,
        held_ids=parts[0].facts.held_ids,
        names=tuple(name for part in parts for name in part.facts.names),
        affected_names=tuple(name for part in parts for name in part.facts.affected_names),
    )
    sentence = ". ".join(part.sentence for part in parts)
    return alert._replace(sentence=sentence, next=parts[0].next, facts=facts)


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


def shown_subject(alert: StatusAlert) -> str:
    facts = alert.facts
    return facts.shown_subject or display_subject(alert.kind, alert.subject, facts.server)


def summary_of(alert: StatusAlert, others: int) -> str:
    """Return the summary of an incident that is named after ``alert``, and has ``others`` too."""
    return alert.sentence + (f" (and {plural(others, 'other alert')})" if others else "")


def to_unsent(alert: StatusAlert) -> UnsentAlert:
    return UnsentAlert(
        str(alert.kind),
        alert.subject,
        alert.severity,
        shown_subject(alert),
        alert.facts.is_only_held,
    )


def stored_unsent_alerts(
    incident: Incident, unsent: Iterable[UnsentAlert], known: Sequence[StatusAlert], origin: str
) -> Iterator[StatusAlert]:
    """Yield the root causes that another sender could not deliver, except ``known`` ones.

    ``origin`` completes the sentence "It was raised ...".
    """
    known_keys = {alert.key for alert in known}
    known_keys.update(AlertKey(alert.kind, shown_subject(alert)) for alert in known)
    for kind, subject, severity, shown, is_only_held in unsent:
        if known_keys.isdisjoint({(kind, subject), (kind, shown)}):
            facts = NO_FACTS._replace(shown_subject=shown, is_only_held=is_only_held)
            alert = stored_alert(incident)._replace(
                severity=severity, kind=kind, subject=subject, facts=facts
            )
            sentence = f"{label_of(alert)} was raised {origin}"
            yield alert._replace(sentence=sentence)
