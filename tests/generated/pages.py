"""What the oracles of the notifications share: the receiver's pages, and the status's alerts."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from tests.generated.alert_oracle import Alert

HOLD_DOWN_S = 10
PAGE_DEADLINE_S = 30
FIRST_OUTAGE_WAIT_S = 20
SHORT_INCIDENT_S = 300
HELD_BACK_S_MAX = 300
"""The limits in `docs/internals/paging.md`."""
OUTAGE = "outage"
PROVIDER = "provider"
BLOCKED = "failover-blocked"
_FAMILY_BY_KIND = {
    **dict.fromkeys(("outage", "all-down", "family-down", "unstable", "held-withdrawal"), OUTAGE),
    **dict.fromkeys(("server-silent", "zone-error", "zone-errors", "zone-unknown"), PROVIDER),
    **dict.fromkeys(("not-ready", "reload-failed", "old-zone-served"), PROVIDER),
}

type AlertKey = tuple[str, str]
"""An alert's kind and subject."""
type Message = Mapping[str, Any]


class LinkedAlert(NamedTuple):
    """A critical alert with its relatives."""

    alert: Alert
    root_cause: Alert
    """Its root cause, or else the alert itself."""
    related_keys: frozenset[AlertKey]
    """The alert, its root and the root's other effects; for an outage, only the alert."""


@dataclass(eq=False)
class Page:
    """An open critical incident, as the receiver knows it."""

    title: str
    sender: str
    sent_at: float
    due_from: float
    """When its first message may have been due: ``sent_at``, unless the receiver delayed it."""
    may_be_shared: bool
    """Whether it began without a lasting leader, so that each member may send it."""
    justified_at: float
    """When it last had a reason to stay open."""
    named_keys: set[AlertKey] = field(default_factory=set)
    families: set[str] = field(default_factory=set)
    is_truncated: bool = False
    has_told_impact: bool = False
    """Whether one of its messages has said that clients are affected."""

    def add(self, message: Message, title_names: set[str]) -> None:
        """Note a message, whose title has these load balancers."""
        alerts = critical(message["problems"])
        self.named_keys.update(key_of(alert) for alert in alerts if alert["kind"] != "outage")
        if message["title"].startswith("outage "):
            self.named_keys.update(("all-down", name) for name in title_names)
        elif message["title"].startswith("failover blocked "):
            self.named_keys.update((BLOCKED, name) for name in title_names)
        self.families.update(family_of(alert["kind"]) for alert in alerts)
        self.is_truncated |= message["more_problems"] > 0
        self.is_truncated |= any(alert["subject"] == "more" for alert in alerts)
        self.has_told_impact |= message["worsened"]
        self.has_told_impact |= message["impact"].startswith("clients are affected")
        self.has_told_impact |= message["title"].startswith(("outage ", "repeated outages "))


def link_root_causes(alerts: Sequence[Alert]) -> list[LinkedAlert]:
    """Return the critical alerts of one member with their root causes."""
    critical_last = sorted(alerts, key=lambda alert: alert["severity"] == "critical")
    roots_by_subject = {a["subject"]: a for a in critical_last if not a.get("part_of")}
    pairs = [(a, roots_by_subject.get(a.get("part_of"), a)) for a in critical(alerts)]
    linked_alerts = []
    for alert, root in pairs:
        relatives = [root, *(other for other, other_root in pairs if other_root is root)]
        related_keys = frozenset(map(key_of, [alert] if root["kind"] == "outage" else relatives))
        linked_alerts.append(LinkedAlert(alert, root, related_keys))
    return linked_alerts


def critical(alerts: Sequence[Alert]) -> list[Alert]:
    return [alert for alert in alerts if alert["severity"] == "critical"]


def key_of(alert: Alert) -> AlertKey:
    return alert["kind"], alert["subject"]


def family_of(kind: str) -> str:
    """Return one name for the kinds that one cause can raise in turn, without a link."""
    return _FAMILY_BY_KIND.get(kind, kind)


def words_of(text: str) -> set[str]:
    return set(re.findall(r"[\w.:@-]*\w", text))
