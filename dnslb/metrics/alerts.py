"""Reduces the alerts to the series on which Prometheus pages: one per kind of root cause."""

from __future__ import annotations

from collections.abc import Sequence

from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_title, display_subject, outage_subject
from dnslb.model.status import NO_FACTS, StatusAlert


def root_cause_counts(alerts: Sequence[StatusAlert]) -> dict[tuple[str, str, str, str], int]:
    """Count the critical and warning root causes by kind, severity, title and subject.

    Several alerts of a kind share one subject without their number, because a new label value is a
    new page. It still changes when a second alert fires, and when the first one resolves.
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
        if len(rows) > 1:
            subject += " and others"
        count = sum((row.facts or NO_FACTS).omitted or 1 for row in rows)
        counts[kind, severity, alert_title(kind, severity), subject] = count
    return counts


def _subject(row: StatusAlert) -> str:
    facts = row.facts or NO_FACTS
    if row.kind == Kind.OUTAGE:
        return outage_subject(row.subject, row.severity, facts.names)
    return facts.shown_subject or display_subject(row.kind, row.subject, facts.server)
