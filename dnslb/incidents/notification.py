"""The message that a receiver gets, before it is worded for that receiver. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from msgspec import UNSET

from dnslb.api.text import plural
from dnslb.incidents.problems import digest
from dnslb.incidents.receipts import SOLE_RECIPIENT, Recipient
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import StatusAlert

ENDED_NOTE = "This incident ended before it could be delivered; its resolution follows."


def firing_notes(incident: Incident) -> tuple[str, ...]:
    """Return the lines for the end of an incident's firing message."""
    if not incident.problems:
        return (ENDED_NOTE,)
    if incident.failing_servers is UNSET:
        return ()
    note = (
        f"Most websites that were checked on {incident.failing_servers.label} since this outage "
        "began are failing. Those that dnslb finds later join this incident without another page."
    )
    return (note,)


@dataclass(frozen=True, slots=True)
class Notification:
    """A message that an incident is firing or has resolved, or that reports DNS changes."""

    incident: Incident
    state: Literal["firing", "resolved", "event"]
    alerts: tuple[StatusAlert, ...] = ()
    """The root causes of a firing incident, most severe first."""
    impact: str = ""
    """Whether clients are affected, as of sending."""
    is_reminder: bool = False
    notes: tuple[str, ...] = ()
    """Further lines for the end of the text."""
    harms: tuple[str, ...] = ()
    """The texts of the consequences that affect clients."""
    recipient: Recipient = SOLE_RECIPIENT
    headline: str = ""
    """The first line of an event's text."""
    server_by_address: Mapping[str, str] = field(default_factory=dict, compare=False)
    """The addresses of named servers that the message is about, with their names."""
    is_late_page: bool = False
    """Whether it is a warning in place of a page; see `dnslb.incidents.late_pages`."""
    is_for_leader: bool = False
    """Whether a follower sends it in the leader's place; see `dnslb.incidents.follower_pages`."""
    is_skipped: bool = False
    """Whether it is recorded without having been sent, because its receiver does not want it."""

    @property
    def id(self) -> str:
        """The message's id, which stays the same on a retry, also by the next leader."""
        one = self.incident
        state = f"{self.state}, worsened" if one.has_worsened else self.state
        severity = "critical" if self.is_late_page else one.severity
        match = (self.recipient.match,) if self.recipient.match else ()
        return f"{one.id}-{digest(state, severity, one.since_wall, one.sent_wall, *match)}"

    @property
    def others_suffix(self) -> str:
        other_count = self.incident.others
        return f", with {plural(other_count, 'other alert')}" if other_count else ""
