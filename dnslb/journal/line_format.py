"""The lines of a journal, one JSON object each. ``is`` names the kind.

Two sorts: *inputs* are what the controller was told, in its order; *outputs* are what it decided
and showed. Fields may be added with a default; a field that changes its meaning needs a new name.
"""

from __future__ import annotations

from typing import Any, Literal, NamedTuple

import msgspec

from dnslb.errors import LocalError
from dnslb.model.instant import Now
from dnslb.model.operator_commands import Override
from dnslb.model.records import RRsetKey
from dnslb.model.status import Attention, ChangeView, LoadBalancerState, Severity

FORMAT = 1
"""Of all lines. A reader refuses a higher one."""


class Line(msgspec.Struct, tag_field="is", omit_defaults=True):
    """Base of all lines."""


class Began(Line, tag="began"):
    """The first line of a file. ``run``: the same in all files of one process. ``first``: that
    process begins here, so no state from before matters. ``gap``: steps are missing between the
    file before and this one. ``jumped_s``: how far somebody set the wall clock in between."""

    format: int
    run: str
    instance: str
    version: str
    wall: float
    first: bool = False
    gap: bool = False
    jumped_s: float = 0.0


class Based(Line, tag="based"):
    """Ends the lines that repeat, at the beginning of a later file, what was already known."""


# ------------------------------------------------------------------------------------ inputs


class Step(Line):
    """An event that the controller handled at this instant."""

    at: Now


class Woke(Step, tag="woke"):
    """Its deadline came."""


class Monitors(Line, tag="monitors"):
    """A `MonitorList` that later reports name by its number."""

    number: int
    monitors: msgspec.Raw


class Reported(Step, tag="report"):
    """``arrived``: on the monotonic and on the wall clock. ``votes``: a letter for each monitor; ""
    if they are those of the agent's last report, but for those that ``turned``. ``messages``: those
    that are new since then, "" for those that are gone."""

    agent: str
    monitors: int
    arrived: tuple[float, float]
    votes: str = ""
    turned: dict[int, str] = {}
    messages: dict[int, str] = {}
    complete: bool = True
    age_s: float = 0.0
    sent_wall: float | None = None
    stored: bool = False
    via: str = ""
    expiring: dict[int, float] = {}
    cut_off: bool = False


class Configured(Step, tag="settings"):
    """``settings``: a `Settings`. It takes long to decode, and most readers need little of it."""

    settings: msgspec.Raw


class Stored(Step, tag="state"):
    """The state store has this now: a state file, with only those RRsets that changed since the
    last such line. ``gone``: those that left it. ``in_force``: whether the configuration in force
    is in it; else it is the last one. ``ticket``: of the commit that this answers."""

    state: msgspec.Raw
    gone: list[RRsetKey] = []
    in_force: bool = True
    ticket: int | None = None
    guard_age_s: float = 0.0


class Told(Step, tag="event"):
    """Any other event: its name and fields."""

    name: str
    value: msgspec.Raw


class Together(Step, tag="events"):
    """Several answers about zones that were handled in one step."""

    events: list[tuple[str, msgspec.Raw]]


# ----------------------------------------------------------------------------------- outputs


class Logged(Line, tag="log"):
    """``controller``: it came out of the last step, not from another part of the daemon."""

    wall: float
    kind: str
    message: str
    fields: dict[str, Any] = {}
    controller: bool = True


class Planned(Line, tag="plan"):
    """A plan was handed over for writing."""

    zone: str
    id: str
    term: int


class EndpointLine(NamedTuple):
    """As `dnslb.model.status.EndpointView` has it; found by the id of the endpoint."""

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


class Shown(Line, tag="lb"):
    """A load balancer as the status shows it from now on. ``endpoints``: only those that changed;
    ``count``: of all; ``gone``: the ids of those that left it."""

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
    endpoints: list[EndpointLine] = []
    gone: list[str] = []


class Unlisted(Line, tag="lb-gone"):
    """A load balancer left the configuration."""

    wall: float
    name: str


class Changed(Line, tag="change"):
    """A change of DNS is new, or in another state than before."""

    change: ChangeView


class Agent(NamedTuple):
    """What a report was worth. ``healthy``: endpoints that it sees up."""

    name: str
    fresh: bool
    suspect: bool
    healthy: int
    sentence: str


class Heard(Line, tag="agents"):
    """All agents, since one of them began or ceased to count."""

    agents: list[Agent]


class AlertLine(NamedTuple):
    """The stored fields of an `Attention`. Older releases reject an array with more elements."""

    severity: Severity
    kind: str
    subject: str
    since_wall: float
    sentence: str
    next: str
    part_of: str | None = None

    @classmethod
    def of(cls, alert: Attention) -> AlertLine:
        severity, kind, subject, since_wall, sentence, step, part_of, _ = alert
        return cls(severity, kind, subject, since_wall, sentence, step, part_of)

    def to_alert(self) -> Attention:
        return Attention(*self, facts=None)


class Listed(Line, tag="attention"):
    """What needs a person, and why no write may go out, from now on."""

    rows: list[AlertLine]
    gate: str | None = None


class Damage(Line, tag="damage"):
    """Never written: stands for the rest of a file that cannot be read."""

    why: str


AnyLine = (
    Began
    | Damage
    | Based
    | Woke
    | Monitors
    | Reported
    | Configured
    | Stored
    | Told
    | Together
    | Logged
    | Planned
    | Shown
    | Unlisted
    | Changed
    | Heard
    | Listed
)

Output = Logged | Planned | Shown | Unlisted | Changed | Heard | Listed

_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(AnyLine)


class Unreadable(LocalError):
    """A line of a journal is damaged, or of a later release."""


class Damaged(Unreadable):
    """It is no line at all, so what depends on it is unknown."""


def to_bytes(line: Line) -> bytes:
    return _encoder.encode(line)


def from_bytes(data: bytes) -> AnyLine:
    """Raises `Unreadable`."""
    try:
        line: AnyLine = _decoder.decode(data)
    except msgspec.ValidationError as error:
        raise Unreadable(f"the journal has a line that is unknown here: {error}") from error
    except (msgspec.MsgspecError, ValueError) as error:
        raise Damaged(f"a line of the journal cannot be read: {error}") from error
    if isinstance(line, Began) and line.format > FORMAT:
        raise Unreadable(
            f"the journal has format {line.format}, this dnslb reads up to {FORMAT}: "
            "it was written by a later release"
        )
    return line
