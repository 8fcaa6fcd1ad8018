"""Describes an alert that has ended, and tells a real recovery from a change of kind."""

from __future__ import annotations

from collections.abc import Container, Mapping

from dnslb.daemon.alert_log_throttle import AlertKey
from dnslb.model.status import MORE, OUTAGE, Status, StatusAlert

_CONDITIONS: Mapping[str, str] = {
    "agent-refused": "rejected reports from agent {subject}",
    "agent-silent": "missing reports from agent {subject}",
    "agent-suspect": "unreliable results from agent {subject}",
    "all-down": "total outage of {subject}",
    "awaited": "missing health check results for new addresses of {subject}",
    "checks-late": "delayed health checks on {subject}",
    "cname": "CNAME conflict at {subject}",
    "config-differs": "different configuration on member {subject}",
    "config-refused": "rejected configuration reload",
    "config-restart": "pending restart to apply {subject}",
    "degraded": "degraded state of {subject}",
    "disagreement": "disagreement between agents about {subject}",
    "disagreements": "disagreement between agents about several names",
    "drift": "external change to {subject}",
    "drift-restored": "reverted external change to {subject}",
    "dropped": "rejected change {subject}{of}",
    "endpoints-from": "problem with discovery source {subject}",
    "family-down": "outage of one IP version of {subject}",
    "frozen": "error that stopped DNS updates for {subject}",
    "gate-closed": "wait for the first round of health checks",
    "heartbeat-failed": "failure to send heartbeats",
    "held-return": "pending manual failback for {subject}",
    "journal": "failure to write the journal",
    "long-ttl": "long TTL of {subject}",
    "loopback-published": "loopback address in {subject}",
    "no-quorum-of-agents": "missing quorum of agents",
    "no-zone": "missing zone for {subject}",
    "not-published": "unconfirmed changes in zone {subject}",
    "not-ready": "problem that blocked failover of {subject}",
    "not-verified": "failure to verify changes in zone {subject}",
    "notify-failed": "failure to deliver notifications",
    OUTAGE: "outage that began with {subject}",
    "paused": "pause of DNS updates for {subject}",
    "provider-unreachable": "unreachable provider",
    "raft-no-leader": "missing leader, as seen by member {subject}",
    "raft-no-reserve": "failure tolerance of 0",
    "raft-refused": "rejected Raft connection with {subject}",
    "raft-removed": "removal of member {subject} from the cluster",
    "raft-silent": "lost contact with member {subject}",
    "raft-slow": "unstable leadership, as seen by member {subject}",
    "raft-waiting": "wait of member {subject} for its cluster",
    "released": "leftover records of {subject}",
    "resigned": "fencing of this instance",
    "rival-writer": "repeated external changes to {subject}",
    "server-silent": "lost contact with {subject}",
    "site-degraded": "degraded state of site {subject}",
    "site-down": "outage of site {subject}",
    "site-overridden": "override of site {subject}",
    "state-store": "failure to save state",
    "unknown": "unknown health of {subject}",
    "visitors": "problem with the auto-detected check of {subject}",
    "zone-error": "failure to read or write zone {subject}",
    "zone-errors": "failure to read or write several {subject}",
    "zone-unknown": "failure to look up the zone of {subject}",
}
"""The condition behind each kind of alert.

These are noun phrases, because a sentence such as "X is healthy" would be false if the alert ended
for another reason, such as the removal of X.
"""
_CONDITIONS_BY_PREFIX: Mapping[str, str] = {
    "held": "pending approval of change {subject}{of}",
    "ending": "upcoming expiry of the override of {subject}",
    "endless": "override of {subject} without an expiry",
}
_SUCCESSORS: Mapping[str, tuple[str, ...]] = {
    "agent-silent": ("agent-suspect",),
    "agent-suspect": ("agent-silent",),
    "all-down": ("unknown", "frozen"),
    "degraded": ("all-down", "unknown", "frozen"),
    "disagreement": ("unknown", "frozen"),
    "family-down": ("all-down", "unknown", "frozen"),
    "no-zone": ("zone-unknown",),
    "site-degraded": ("site-down", "site-overridden"),
    "unknown": ("all-down", "frozen", "visitors"),
    "zone-unknown": ("no-zone",),
}
"""For each kind, the kinds that take its place for the same subject while the problem persists."""
_NO_QUORUM: AlertKey = ("no-quorum-of-agents", "agents")
_NEED_A_QUORUM = frozenset({OUTAGE, "site-degraded", "site-down"})
"""The kinds that also disappear when health becomes unknown."""


def describe_condition(alert: StatusAlert, lb: str) -> str:
    """Name the condition that an alert was about; ``lb`` is its load balancer, or ""."""
    if alert.subject == MORE:
        return f"summary of the unlisted {alert.kind} alerts (listed ones may still be firing)"
    template = _CONDITIONS.get(alert.kind) or _CONDITIONS_BY_PREFIX.get(
        alert.kind.partition("-")[0], "the {kind} alert for {subject}"
    )
    return template.format(kind=alert.kind, subject=alert.subject, of=f" to {lb}" if lb else "")


def successor_kind(alert: StatusAlert, active: Container[AlertKey], status: Status) -> str | None:
    """Return the kind of the active alert that took the place of an ended one, or None."""
    for kind in _SUCCESSORS.get(alert.kind, ()):
        if (kind, alert.subject) in active:
            return kind
    if alert.kind in _NEED_A_QUORUM and _NO_QUORUM in active:
        return _NO_QUORUM[0]
    if alert.kind == "no-zone":
        # One zone-unknown alert covers many names, and its subject is only the first of them.
        view = status.loadbalancers.get(alert.subject)
        is_failing = any(row.kind == "zone-unknown" for row in status.attention)
        if is_failing and view is not None and view.zone is None:
            return "zone-unknown"
    return None
