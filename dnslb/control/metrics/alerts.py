"""Reduces the alerts to the series on which Prometheus pages: one per kind of root cause."""

from __future__ import annotations

from collections.abc import Sequence

from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_title, display_subject, outage_subject
from dnslb.model.views.status import NO_FACTS, StatusAlert


def root_cause_counts(alerts: Sequence[StatusAlert]) -> dict[tuple[str, str, str, str], int]:
    """Count the critical and warning root causes by kind, severity, title and subject.

    Several alerts of a kind share the subject of the oldest, because a new label value would be a
    new page.
    """
    urgent = [row for row in alerts if row.severity != "info"]
    causes = {row.subject for row in urgent if row.part_of is None}
    alike: dict[tuple[str, str], list[StatusAlert]] = {}
    for row in urgent:
        if row.part_of not in causes:
            alike.setdefault((row.kind, row.severity), []).append(row)
    counts = {}
    for (kind, severity), rows in alike.items():
        subject = _subject(rows[0]) or "dnslb"
        count = sum((row.facts or NO_FACTS).omitted or 1 for row in rows)
        counts[kind, severity, alert_title(kind, severity), subject] = count
    return counts


def _subject(row: StatusAlert) -> str:
    facts = row.facts or NO_FACTS
    if row.kind == Kind.OUTAGE:
        return outage_subject(row.subject, row.severity, facts.names)
    return facts.shown_subject or display_subject(row.kind, row.subject, facts.server)
