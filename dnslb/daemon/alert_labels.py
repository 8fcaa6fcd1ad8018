"""Refers to an alert by its title and subject, in log lines and notifications."""

from __future__ import annotations

from dnslb.api.alert_titles import alert_label, display_subject, has_change_id, outage_subject
from dnslb.model.status import NO_FACTS, OUTAGE, StatusAlert


def label_of(alert: StatusAlert, lb: str | None = None) -> str:
    """Return an alert's title and subject; ``lb`` is the load balancer it concerns, if known."""
    facts = alert.facts or NO_FACTS
    shown = display_subject(alert.kind, alert.subject, facts.server)
    if alert.kind == OUTAGE:
        shown = outage_subject(alert.subject, alert.severity, facts.names or ([lb] if lb else []))
    elif lb and has_change_id(alert.kind):
        shown += f" for {lb}"
    return alert_label(alert.kind, alert.severity, shown)
