"""Converts an alert and its facts to their form in the control API."""

from __future__ import annotations

from collections.abc import Container

from dnslb.api import legacy_text, messages
from dnslb.api.codec import to_time
from dnslb.model.views.status import NO_FACTS, StatusAlert


def alert_message(row: StatusAlert) -> messages.Attention:
    return {
        "severity": row.severity,
        "kind": row.kind,
        "subject": row.subject,
        "since": to_time(row.since_wall),
        "sentence": row.sentence,
        "next": row.next,
    }


def linked_alert_message(row: StatusAlert, names: Container[str]) -> messages.Attention:
    """Return an alert with its cause and facts; ``names`` has all load balancers."""
    message = alert_message(row)
    message["part_of"], message["about"] = row.part_of, about_message(row, names)
    facts = row.facts or NO_FACTS
    group: messages.AlertGroup = {}
    if cause := facts.provider_error or next((kind for kind, _ in facts.causes), ""):
        group["cause"] = cause
    if facts.shown_subject:
        group["label"] = facts.shown_subject
    if facts.omitted:
        group["count"] = facts.omitted
    if group:
        message["group"] = group
    return message


def about_message(alert: StatusAlert, names: Container[str]) -> messages.About:
    """Return the machine-readable facts about an alert.

    ``names`` contains the names of all load balancers.
    """
    facts = alert.facts
    if facts is None:
        return legacy_text.about(alert.kind, alert.subject, alert.sentence, alert.next, names)
    about: messages.About = {}
    if facts.held:
        about["held"] = list(facts.held)
    # The subject may be an RRset, written as "NAME TYPE".
    candidates = (alert.subject.partition(" ")[0], facts.name)
    if name := next((one for one in candidates if one in names), None):
        about["name"] = name
    # List only names that this instance knows, since the leader's configuration may have others.
    if known := [one for one in facts.names if one in names]:
        about["names"] = known
    if facts.server:
        about["server"] = facts.server
    if facts.command:
        about["command"] = facts.command
    return about
