"""Words alerts for the labels in ``/metrics``, which needs no login.

An alert's own text may quote a command or a server, and so a secret that dnslb cannot recognize.
That text also comes from stored incidents and from other members, without its structure. So a label
has it only for `_UNQUOTING_KINDS`, and is otherwise built from the title, the subject and the kind
of each failure.
"""

from collections.abc import Mapping

from dnslb.api.alert_kinds import Kind
from dnslb.incidents.labels import label_of
from dnslb.incidents.matched.text import describe_name
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import LoadBalancerView, StatusAlert

STATUS_STEP = "see dnslbctl status"

_UNQUOTING_KINDS = frozenset({
    Kind.RAFT_NO_LEADER, Kind.RAFT_SILENT, Kind.RAFT_NO_RESERVE, Kind.RAFT_SLOW, Kind.RAFT_WAITING,
    Kind.RAFT_REMOVED, Kind.RAFT_ADDRESS, Kind.RAFT_COPY, Kind.RAFT_CLOCK, Kind.CONFIG_DIFFERS,
    Kind.DRY_RUN_VOTER, Kind.CERTIFICATE_ENDS, Kind.KUBERNETES, Kind.KUBERNETES_WATCH,
    Kind.KUBERNETES_STATE_LOST, Kind.LEASE_STATE, Kind.LEASE_STUCK, Kind.STATE_DIRECTORY,
    Kind.JOURNAL, Kind.CHECKS_LATE, Kind.PASSWORD_EXPIRY,
})  # fmt: skip
"""The kinds whose text has nothing from a health check, a command, a plan or a DNS provider."""


def public_summary(incident: Incident) -> str:
    """Return the cause with which an incident opened."""
    if incident.kind in _UNQUOTING_KINDS:
        return incident.summary
    return incident.title or STATUS_STEP


def public_text(alert: StatusAlert, views: Mapping[str, LoadBalancerView]) -> tuple[str, str]:
    """Return an alert's cause, with the failures of its worst name, and its next step."""
    if alert.kind in _UNQUOTING_KINDS:
        return alert.sentence, alert.next
    facts = alert.facts
    names = facts.affected_names or facts.names or (facts.name or alert.subject,)
    failing = [view for name in names if (view := views.get(name)) and view.down_addresses]
    clauses = [label_of(alert)]
    if failing:
        worst = min(failing, key=lambda view: (view.state != "down", not view.has_ipv4_outage))
        clauses.append(f"{worst.name}: {'; '.join(describe_name(worst))}")
    return "; ".join(clauses), "see dnslbctl changes" if facts.held_ids else STATUS_STEP
