"""Builds the ``about`` field of an alert in the control API."""

from __future__ import annotations

from collections.abc import Container

from dnslb.api import legacy_text, messages
from dnslb.model.status import StatusAlert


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
