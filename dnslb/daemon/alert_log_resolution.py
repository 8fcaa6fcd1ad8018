"""Describes an alert that has ended, and tells a real recovery from a change of kind."""

from __future__ import annotations

import re
from collections.abc import Container, Mapping

from dnslb.daemon.alert_log_throttle import AlertKey
from dnslb.model.config_warnings import LOCAL_ONLY_ADDRESSES
from dnslb.model.status import OUTAGE, Status, StatusAlert

_CLAUSE_END = re.compile(r'"[^"]*"|\([^()]*\)|([;.] |, so )')
"""Matches the end of a clause in its group, skipping quoted and parenthesized text."""
_SUCCESSORS: Mapping[str, tuple[str, ...]] = {
    "agent-silent": ("agent-suspect",),
    "agent-suspect": ("agent-silent",),
    "all-down": ("unknown", "frozen"),
    "config-differs": ("raft-silent", "raft-refused"),
    "degraded": ("all-down", "unknown", "frozen"),
    "disagreement": ("unknown", "frozen"),
    "family-down": ("all-down", "unknown", "frozen"),
    "no-zone": ("zone-unknown",),
    "raft-refused": ("raft-silent",),
    "site-degraded": ("site-down", "site-overridden"),
    "unknown": ("all-down", "frozen", "visitors"),
    "zone-unknown": ("no-zone",),
}
"""For each kind, the kinds that take its place for the same subject while the problem persists."""
_RTYPES = ("A", "AAAA", "CNAME")
_NO_QUORUM: AlertKey = ("no-quorum-of-agents", "agents")
_NEED_A_QUORUM = frozenset({OUTAGE, "site-degraded", "site-down"})
"""The kinds that also disappear when health becomes unknown."""


def quote_alert(alert: StatusAlert) -> str:
    """Return the first clause of an alert's text in quotes, to identify it once it has ended.

    A statement such as "X is healthy" would be false if the alert ended for another reason, such as
    the removal of X. The later clauses hold effects and advice, which no longer matter.
    """
    ends = (found.start() for found in _CLAUSE_END.finditer(alert.sentence) if found[1])
    clause = alert.sentence[: next(ends, None)].replace('"', "'")
    return f'"{clause}"'


def why_unresolved(alert: StatusAlert, status: Status) -> str | None:
    """Explain why an alert has ended although its text is still true, or return None."""
    if alert.kind.startswith("held-") and alert.subject in status.operator.dropped:
        return f"change {alert.subject} was rejected; it was held because {quote_alert(alert)}"
    view = status.loadbalancers.get(alert.subject) if alert.kind == "loopback-published" else None
    if view and any(one.endpoint.address in LOCAL_ONLY_ADDRESSES for one in view.endpoints):
        return f"{quote_alert(alert)} is still true, but that address is not in use at the moment"
    return None


def successor_kind(
    alert: StatusAlert, active: Container[AlertKey], status: Status, lb: str | None
) -> str | None:
    """Return the kind of the active alert that took the place of an ended one, or None.

    ``lb`` is the load balancer that the ended alert was about, if any.
    """
    if alert.kind == "held-drift" and any(("drift", f"{lb} {t}") in active for t in _RTYPES):
        return "drift"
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
