"""The journal's line format: one JSON object per line, whose ``is`` field names its kind.

*Input* lines record the events that the controller received, in order. *Output* lines record its
decisions and status. Fields may be added if they have a default; a field whose meaning changes
needs a new name.
"""

from dataclasses import replace
from typing import Any, Literal, NamedTuple

import msgspec

from dnslb.election.migration.earlier_state import stored_subject
from dnslb.errors import LocalError
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Override
from dnslb.model.views.status import ChangeView, LoadBalancerState, Severity, StatusAlert
from dnslb.model.votes.health import VerdictState

FORMAT_VERSION = 3
"""The version of the journal format. Readers reject higher versions."""


class JournalLine(msgspec.Struct, tag_field="is", omit_defaults=True):
    """The base class of all journal lines."""


class HeaderLine(JournalLine, tag="began"):
    """The header line of a journal file."""

    format: int
    run: str
    """Identifies the process; all files that one process writes have the same value."""
    instance: str
    version: str
    wall: float
    first: bool = False
    """Whether this is the first journal file that the process wrote.

    Such a file needs no state from earlier files.
    """
    gap: bool = False
    """Whether steps are missing between the previous file and this one."""
    jumped_s: float = 0.0
    """How far the wall clock jumped between the previous file and this one."""


class SnapshotEndLine(JournalLine, tag="based"):
    """Marks the end of the state snapshot at the start of a file.

    Every file except the first one of a process has such a snapshot.
    """


# ------------------------------------------------------------------------------------ inputs


class InputLine(JournalLine):
    """The base class of lines that record an event handled by the controller at time ``at``."""

    at: Now


class WakeupLine(InputLine, tag="woke"):
    """The controller was woken because its deadline was reached."""


class MonitorListLine(JournalLine, tag="monitors"):
    """Defines a `MonitorList`, which later report lines refer to by its number."""

    number: int
    monitors: msgspec.Raw


class ReportLine(InputLine, tag="report"):
    """An agent's health report, encoded relative to that agent's previous report."""

    agent: str
    monitors: int
    arrived: tuple[float, float]
    """The arrival time on the monotonic clock and on the wall clock."""
    votes: str = ""
    """The agent's votes, as one letter per monitor.

    If empty, the votes are those of the agent's previous report with the changes in ``turned``
    applied.
    """
    turned: dict[int, str] = {}
    """The votes that changed, by monitor index."""
    reasons: dict[int, Reason | None] = {}
    """The reasons that changed, by monitor index; None removes a reason."""
    messages: dict[int, str] = {}
    """What format 1 has instead of ``reasons``: their texts, where "" removes one. Only read."""
    complete: bool = True
    age_s: float = 0.0
    sent_wall: float | None = None
    stored: bool = False
    via: str = ""
    expiring: dict[int, float] = {}
    cut_off: bool = False
    followed: bool = False
    """Whether the report could share the next event's pass."""
    https_redirects: tuple[int, ...] | None = None
    """The indexes of the checks that are redirected to https; None if they are unchanged."""


class SettingsLine(InputLine, tag="settings"):
    """The controller received new settings."""

    settings: msgspec.Raw
    """An encoded `Settings`, left raw because decoding is slow and most readers need little of it.
    """


class StoredStateLine(InputLine, tag="state"):
    """The contents of the state store changed."""

    state: msgspec.Raw
    """What is new or has changed since the previous state line, in the format of the state file."""
    gone: list[RRsetKey] = []
    """The RRsets that were removed from the state."""
    removed: dict[str, tuple[str, ...]] = {}
    """See `RowChange.removed`."""
    replaced: tuple[str, ...] = ()
    """See `RowChange.replaced`."""
    ticket: int | None = None
    """The ticket (id) of the commit that produced this state; None if the state was loaded from the
    store.
    """
    guard_age_s: float = 0.0
    gone_flaps: list[tuple[str, str]] | None = None
    """The removed rows of the flap history, if ``state`` has only its changed rows; else None."""
    in_force: bool = True
    """Only format 1 has this field and the next; see `apply_state_line`."""
    facts: msgspec.Raw = msgspec.Raw()


class GenericEventLine(InputLine, tag="event"):
    """An event that has no line kind of its own, stored as a name and a value."""

    name: str
    value: msgspec.Raw


class EventBatchLine(InputLine, tag="events"):
    """A batch of zone results that the controller handled in one step."""

    events: list[tuple[str, msgspec.Raw]]
    followed: bool = False
    """As in `ReportLine`."""


# ----------------------------------------------------------------------------------- outputs


class LogEntryLine(JournalLine, tag="log"):
    """An entry of the event log."""

    wall: float
    kind: str
    message: str
    fields: dict[str, Any] = {}
    controller: bool = True
    """Whether the controller logged this entry while handling the preceding event.

    False if another part of the daemon logged it.
    """


class PlanSubmittedLine(JournalLine, tag="plan"):
    """The controller submitted a plan to be written to DNS."""

    zone: str
    id: str
    term: int


class EndpointLine(NamedTuple):
    """The stored fields of an `EndpointView`, identified by the endpoint's id."""

    id: str
    state: Literal["up", "down", "unknown"]
    ups: int
    downs: int
    unknowns: int
    counts_as: Literal["living", "dead", "unknown", "drained"]
    since_wall: float
    published: bool
    flaps: int
    reason: str
    override: Override | None = None


class LoadBalancerLine(JournalLine, tag="lb"):
    """The new status of a load balancer."""

    wall: float
    name: str
    zone: str | None
    state: LoadBalancerState
    living: int
    desired: list[str]
    published: list[str] | None
    rule: str
    sentence: str
    frozen: str | None = None
    count: int = 0
    """The total number of endpoints."""
    endpoints: list[EndpointLine] = []
    """The endpoints that changed."""
    gone: list[str] = []
    """The ids of the endpoints that were removed."""
    ipv4: VerdictState | None = None
    """See `LoadBalancerView.ipv4_health`; None also in journals up to 0.8.0."""
    maintenance: str | None = None
    """The reason for its active maintenance window, if it has one."""


class LoadBalancerRemovedLine(JournalLine, tag="lb-gone"):
    """A load balancer was removed from the configuration."""

    wall: float
    name: str


class DnsChangeLine(JournalLine, tag="change"):
    """A DNS change was created or moved to another state."""

    change: ChangeView


class AgentStatusEntry(NamedTuple):
    """The stored status of one agent."""

    name: str
    fresh: bool
    suspect: bool
    healthy: int
    """The number of endpoints that the agent reports as up."""
    sentence: str


class AgentsLine(JournalLine, tag="agents"):
    """The status of all agents, written whenever that of any agent changes."""

    agents: list[AgentStatusEntry]


class AlertLine(NamedTuple):
    """The stored fields of a `StatusAlert`."""

    severity: Severity
    kind: str
    subject: str
    since_wall: float
    sentence: str
    next: str
    part_of: str | None = None

    @classmethod
    def from_alert(cls, alert: StatusAlert) -> AlertLine:
        severity, kind, subject, since_wall, message, next_step, part_of, _ = alert
        return cls(severity, kind, subject, since_wall, message, next_step, part_of)

    def to_alert(self) -> StatusAlert:
        return StatusAlert(*self)


class AlertListLine(JournalLine, tag="attention"):
    """The current alerts, and why the startup gate blocks writes, if it does."""

    rows: list[AlertLine]
    gate: str | None = None


class CorruptionMarker(JournalLine, tag="damage"):
    """A placeholder that readers yield for an unreadable part of a file. It is never written."""

    why: str


OutputLine = (
    LogEntryLine
    | PlanSubmittedLine
    | LoadBalancerLine
    | LoadBalancerRemovedLine
    | DnsChangeLine
    | AgentsLine
    | AlertListLine
)

AnyLine = (
    HeaderLine
    | CorruptionMarker
    | SnapshotEndLine
    | WakeupLine
    | MonitorListLine
    | ReportLine
    | SettingsLine
    | StoredStateLine
    | GenericEventLine
    | EventBatchLine
    | OutputLine
)

_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(AnyLine)


class UnreadableLine(LocalError):
    """A journal line is corrupt, or was written by a newer release."""


class CorruptLine(UnreadableLine):
    """A journal line is corrupt, so the lines after it, which may depend on it, cannot be used."""


def to_bytes(line: JournalLine) -> bytes:
    return _encoder.encode(line)


def from_bytes(data: bytes) -> AnyLine:
    """Decode one journal line. Raises `UnreadableLine` if it is corrupt or from a newer release."""
    try:
        line: AnyLine = _decoder.decode(data)
    except msgspec.ValidationError as error:
        raise UnreadableLine(f"unsupported journal line: {error}") from error
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise CorruptLine(f"corrupt journal line: {error}") from error
    if isinstance(line, HeaderLine) and line.format > FORMAT_VERSION:
        raise UnreadableLine(
            "the journal was written by a later release of dnslb: it has format "
            f"{line.format}, but this release supports only formats up to {FORMAT_VERSION}"
        )
    if isinstance(line, LoadBalancerLine):
        line.endpoints = list(map(_with_plain_subject, line.endpoints))
    return line


def _with_plain_subject(line: EndpointLine) -> EndpointLine:
    """Undo the endpoint id as which format 1 recorded an override's address or CNAME target."""
    override = line.override
    if override is None or (subject := stored_subject(override.endpoint)) == override.endpoint:
        return line
    return line._replace(override=replace(override, endpoint=subject))
