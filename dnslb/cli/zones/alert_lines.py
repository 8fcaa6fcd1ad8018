"""Formats the alerts that ``dnslb plan`` prints above its changes."""

from collections.abc import Iterator, Sequence

from dnslb.api.text import join_limited
from dnslb.model.grouping import group_by
from dnslb.model.views.status import StatusAlert

SUBJECTS_SHOWN_MAX = 10


def alert_lines(alerts: Sequence[StatusAlert], *, should_fold: bool) -> Iterator[str]:
    """Yield each alert's lines; with ``should_fold``, once if only the subjects differ."""
    groups = group_by(alerts, _without_subject).values() if should_fold else ([a] for a in alerts)
    for alert, *others in groups:
        yield f"{alert.severity}: {alert.sentence}"
        if others:
            subjects = sorted(other.subject for other in others)
            yield f"  the same applies to {join_limited(subjects, SUBJECTS_SHOWN_MAX)}"
        if advice := _advice(alert):
            yield f"  next: {advice}"


def _advice(alert: StatusAlert) -> str:
    return "" if "dnslbctl" in alert.next else alert.next  # No daemon may be running.


def _without_subject(alert: StatusAlert) -> tuple[str, ...]:
    texts = (text.replace(alert.subject, "") for text in (alert.sentence, _advice(alert)))
    return alert.severity, alert.kind, *texts
