"""The short titles of alerts, shared by the log, notifications, `dnslbctl status` and the console.

Text that only refers to an alert uses its title and subject. It never quotes the alert's
description, which may be out of date by then.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

TITLES: Mapping[str, str] = {
    "agent-refused": "agent rejected",
    "agent-silent": "agent not reporting",
    "agent-suspect": "agent unreliable",
    "all-down": "all endpoints down",
    "awaited": "waiting for health checks",
    "broken-zone-file": "invalid zone file",
    "bulk-refused": "bulk request rejected",
    "certificate-ends": "certificate expiry",
    "certificate-expires": "endpoint certificate expiry",
    "certificate-not-in-force": "certificate not in use",
    "check-cached": "health check answered by a cache",
    "check-proxy": "health check answered by a proxy",
    "check-static": "health check of a static file",
    "checks-late": "health checks delayed",
    "circular-check": "circular health check",
    "cname": "record type conflict",
    "config-differs": "configuration mismatch",
    "config-refused": "reload rejected",
    "config-restart": "restart required",
    "connect-only": "port-only health check",
    "credentials-rejected": "provider credentials rejected",
    "dead-hint": "failed address in HTTPS record",
    "decides-alone": "health reports not shared",
    "degraded": "degraded",
    "delegated-elsewhere": "zone delegated elsewhere",
    "disagreement": "agents disagree",
    "disagreements": "agents disagree",
    "drift": "edited outside dnslb",
    "drift-restored": "outside edit reverted",
    "dropped": "change rejected",
    "dry-run": "dry run",
    "dry-run-voter": "Raft voter in a dry run",
    "ending-drain": "drain expires soon",
    "ending-force-down": "force-down expires soon",
    "ending-force-up": "force-up expires soon",
    "endless-drain": "drain without expiry",
    "endless-force-down": "force-down without expiry",
    "endless-force-up": "force-up without expiry",
    "endpoints-from": "discovery problem",
    "etcd": "cannot read from etcd",
    "etcd-both": "reports in both etcd stores",
    "etcd-left-out": "health checks unsupported through etcd",
    "etcd-malformed": "invalid report in etcd",
    "failover-blocked": "failover blocked",
    "family-down": "address family down",
    "frozen": "name not updated",
    "gate-closed": "failover blocked",
    "heartbeat-failed": "heartbeat failed",
    "held-configuration": "configuration needs approval",
    "held-drift": "edited outside dnslb",
    "held-first-contact": "unmanaged record",
    "held-return": "failback needs approval",
    "held-wildcard": "wildcard conflict",
    "held-withdrawal": "withdrawal held",
    "journal": "journal not writable",
    "kubernetes": "Lease inaccessible",
    "kubernetes-state": "state ConfigMap problem",
    "kubernetes-state-lost": "stored state lost",
    "kubernetes-watch": "Lease watch failed",
    "lease-state": "leader cannot update DNS",
    "lease-stuck": "Lease stuck",
    "login-refused": "health check login refused",
    "long-ttl": "long TTL",
    "loopback-published": "loopback address configured",
    "monitor-list": "cannot write health checks to etcd",
    "monitor-list-contested": "health checks overwritten in etcd",
    "no-provider": "no provider",
    "no-quorum-of-agents": "too few agents reporting",
    "no-zone": "zone not found",
    "not-loaded": "zone file not loaded",
    "not-published": "change not confirmed by name server",
    "not-ready": "cannot fail over",
    "not-verified": "changes not verified",
    "notify-failed": "notification failed",
    "old-zone-served": "outdated zone served",
    "outage": "outage",
    "password-expiry": "provider password expiry",
    "paused": "DNS updates paused",
    "plan-refused": "safety check failed",
    "provider-unreachable": "provider unreachable",
    "raft-address": "member address mismatch",
    "raft-copy": "cloned member",
    "raft-no-leader": "no leader",
    "raft-no-reserve": "no failure tolerance",
    "raft-refused": "connection failed",
    "raft-removed": "member removed",
    "raft-silent": "member unreachable",
    "raft-slow": "unstable leadership",
    "raft-waiting": "cluster setup incomplete",
    "released": "removed from the configuration",
    "reload-failed": "zone reload failed",
    "reload-untested": "zone reload untested",
    "resigned": "fenced out",
    "response-stale": "stale health check response",
    "response-static": "health check now gets a static file",
    "rival-writer": "conflicting writer",
    "role-unchecked": "role not verified",
    "serial-not-raised": "zone serial not incremented",
    "server-silent": "DNS server unreachable",
    "service-error": "health check passes despite an error",
    "signatures-ended": "DNSSEC signatures expired",
    "site-degraded": "site degraded",
    "site-down": "site down",
    "site-overridden": "site overridden",
    "state-directory": "state directory problem",
    "state-store": "cannot save state",
    "test": "test alert",
    "unconditional-writes": "unfenced writes",
    "unknown": "health unknown",
    "visitors": "auto-detected check problem",
    "would-empty": "update would remove all addresses",
    "zone-error": "zone error",
    "zone-errors": "errors in several zones",
    "zone-unknown": "zone lookup failed",
}
"""The title of each alert kind."""
_OUTAGE = "outage"
_MORE = "more"
_PLACEHOLDER_SUBJECTS = frozenset(
    {
        *("agents", "autodns", "cluster", "dnslb", "etcd", "everything", "file-reload-command"),
        *("health checks", "monitors", "state", "the configuration", "the DNS server"),
        *("verdicts", "zone files", "zones"),
    }
)
"""The subjects that add nothing to the title of their alert."""
_NAMES_MAX = 2


def alert_title(kind: str, severity: str) -> str:
    """Return an alert's title, or the kind itself if it comes from a newer release."""
    if kind == _OUTAGE and severity != "critical":
        return "endpoint failure"
    return TITLES.get(kind, kind)


def has_change_id(kind: str) -> bool:
    """Return whether the subject of this kind of alert is the id of a held change."""
    # A failback is approved by its name or site.
    return kind == "dropped" or (kind.startswith("held-") and kind != "held-return")


def display_subject(kind: str, subject: str, server: str = "") -> str:
    """Return an alert's subject for display, or "" if it adds nothing to the title.

    ``server`` is the address of the DNS server that the alert is about, if any. An outage has no
    subject here, because it is stored under only one of its addresses; see `outage_subject`.
    """
    if kind in (_OUTAGE, "raft-no-leader", subject):
        return ""
    if kind == "server-silent" and server:
        return server
    if subject == _MORE:
        return "further alerts"
    if has_change_id(kind):
        return f"change {subject}"
    # With several providers, the subject ends with the provider's name in parentheses.
    shown, _, suffix = subject.removesuffix(")").partition(" (")
    if not suffix:
        shown = subject.removeprefix("-") if kind == "config-restart" else subject
    if shown in _PLACEHOLDER_SUBJECTS:
        return suffix and f"provider {suffix}"
    if suffix == _MORE:
        return f"other names in {shown}"
    return f"{shown} at {suffix}" if suffix else shown


def outage_subject(subject: str, severity: str, names: Sequence[str]) -> str:
    """Return what an outage alert is about; ``names`` are the load balancers that it mentions."""
    address = subject.partition(" ")[0].removesuffix(".")
    if not names:
        return address
    # The alert may mention only the first few of many names, so their number is not known.
    listed = " and ".join(names) if len(names) <= _NAMES_MAX else f"{names[0]} and other names"
    return listed if severity == "critical" or not address else f"{address} in {listed}"


def alert_label(kind: str, severity: str, shown_subject: str) -> str:
    """Return the words that refer to an alert in a sentence, such as ``member unreachable (c)``."""
    title = alert_title(kind, severity)
    return f"{title} ({shown_subject})" if shown_subject else title
