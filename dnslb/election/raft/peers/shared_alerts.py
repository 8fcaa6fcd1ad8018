"""Converts the leader's alerts to and from the messages that carry them to the other members."""

from __future__ import annotations

from collections.abc import Sequence

from dnslb.api.alert_kinds import Kind, PeerKind
from dnslb.election.raft.alert_text import AlertText
from dnslb.election.raft.network.peer_messages import (
    Alert,
    LeaderAlerts,
    LeaderAlertsWithFacts,
    SharedFacts,
)
from dnslb.model.views.status import AlertFacts, StatusAlert


def to_message(
    alerts: Sequence[StatusAlert], wall: float, *, with_facts: bool
) -> LeaderAlerts | LeaderAlertsWithFacts:
    """Return the message that sends the leader's alerts to a peer.

    Set ``with_facts``, which includes each alert's `AlertFacts`, only if the peer has announced the
    feature `ALERT_FACTS`.
    """
    if not with_facts:
        return LeaderAlerts(tuple(_to_alert(one, wall) for one in alerts))
    return LeaderAlertsWithFacts(
        tuple((_to_alert(one, wall), _to_shared(one.facts)) for one in alerts)
    )


def from_message(
    message: LeaderAlerts | LeaderAlertsWithFacts,
) -> dict[tuple[Kind | PeerKind, str], AlertText]:
    """Return the alerts in a leader's message, keyed by kind and subject."""
    rows: Sequence[tuple[Alert, SharedFacts | None]] = (
        [(alert, None) for alert in message.rows]
        if isinstance(message, LeaderAlerts)
        else message.rows
    )
    found: dict[tuple[Kind | PeerKind, str], AlertText] = {}
    for alert, facts in rows:
        advice = AlertText(alert.severity, alert.sentence, alert.next, _from_shared(facts))
        found.setdefault((PeerKind(alert.kind), alert.subject), advice)
    return found


def _to_alert(row: StatusAlert, wall: float) -> Alert:
    """Convert an alert to its wire form, truncating its fields to the size limits."""
    return Alert(
        row.severity,
        row.kind[:300],
        row.subject[:300],
        max(0.0, wall - row.since_wall),
        row.sentence[:4000],
        row.next[:4000],
    )


def _to_shared(facts: AlertFacts | None) -> SharedFacts | None:
    if facts is None:
        return None
    return SharedFacts(facts.held, facts.name, facts.names, facts.server, facts.command)


def _from_shared(facts: SharedFacts | None) -> AlertFacts | None:
    if facts is None:
        return None
    return AlertFacts(facts.held, facts.name, facts.names, facts.server, facts.command)
