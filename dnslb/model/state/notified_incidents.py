"""Stored incidents, which prevent duplicate notifications after a restart or leader change."""

from __future__ import annotations

from dataclasses import dataclass

from dnslb.model.views.status import Severity


@dataclass(frozen=True, slots=True)
class Incident:
    """A group of alerts that began together and were sent in one notification."""

    id: str
    severity: Severity
    since_wall: float
    summary: str
    """A one-line description for the notification."""
    problems: tuple[tuple[str, str, Severity], ...]
    """The kind, subject and last notified severity of each alert that is still active."""
    title: str = ""
    """The title and subject under which it was last notified; "" if an older release sent it."""
