"""The events that the controller receives, and the actions that it returns.

`dnslb.daemon` carries the actions out. Most are answered by an event, which is named with them.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass

from dnslb.model.auto_checks import Ways
from dnslb.model.decision_settings import Settings
from dnslb.model.discovery import Found
from dnslb.model.health import Report
from dnslb.model.lease import FencingToken, Lease
from dnslb.model.loadbalancer import MonitorList
from dnslb.model.operator_commands import Command
from dnslb.model.records import (
    Expected,
    Failure,
    Plan,
    ReadOutcome,
    RRsetKey,
    Sighting,
    WriteOutcome,
)
from dnslb.model.status import LogEntry, Status
from dnslb.model.stored_state import StateChange, StoredState


@dataclass(frozen=True, slots=True)
class SettingsChanged:
    """A configuration is in force: the first one, or a reload."""

    settings: Settings


@dataclass(frozen=True, slots=True)
class MembersCompared:
    """The members of the cluster compared their configurations. ``digest``: of the one that all
    voters have; "" if they differ, or one was not heard."""

    digest: str


@dataclass(frozen=True, slots=True)
class ReportArrived:
    report: Report


@dataclass(frozen=True, slots=True)
class LoopStalled:
    """Our own event loop stood still, until ``ended_mono``."""

    stalled_s: float
    ended_mono: float = math.inf


@dataclass(frozen=True, slots=True)
class LeaseChanged:
    """The right to write was gained, prolonged or lost (None)."""

    lease: Lease | None


@dataclass(frozen=True, slots=True)
class StateLoaded:
    """The store's state at start, or as another member changed it. ``guard_age_s``: how long
    ago its guard memory was composed."""

    state: StoredState
    guard_age_s: float


@dataclass(frozen=True, slots=True)
class Committed:
    """A `Commit` action is durable; ``state`` is the store's state with it applied."""

    ticket: int
    state: StoredState


@dataclass(frozen=True, slots=True)
class CommitFailed:
    """A `Commit` failed. ``uncertain``: it may be in force all the same."""

    ticket: int
    sentence: str
    uncertain: bool = False


@dataclass(frozen=True, slots=True)
class ZoneFound:
    """Which zone serves ``name``; None: the provider knows no zone for it."""

    name: str
    result: str | Failure | None


@dataclass(frozen=True, slots=True)
class FenceTaken:
    """A `TakeFence` action is done; ``failure``: why the marker of the zone is not ours;
    ``names``: those that it listed before."""

    zone: str
    token: FencingToken
    failure: Failure | None = None
    names: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class MarkerRead:
    """A `ReadMarker` action is done: the token in the marker, None without one, or why it could
    not be read."""

    zone: str
    token: FencingToken | None
    failure: Failure | None = None


@dataclass(frozen=True, slots=True)
class ZoneRead:
    outcome: ReadOutcome


@dataclass(frozen=True, slots=True)
class ZonesTouched:
    """The provider noticed that these zones may hold something else than what was read."""

    zones: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class WriteEnded:
    outcome: WriteOutcome


@dataclass(frozen=True, slots=True)
class PublicationChecked:
    """What the name servers of a zone answer now, and which of them lag."""

    sighting: Sighting


ZoneAnswer = ZoneFound | FenceTaken | MarkerRead | ZoneRead | WriteEnded | PublicationChecked
"""Results from the provider and the verifier; after a change, thousands of zones answer at once."""


@dataclass(frozen=True, slots=True)
class ZonesAnswered:
    """Several answers, in the order of their arrival, that are handled in one step."""

    answers: tuple[ZoneAnswer, ...]


@dataclass(frozen=True, slots=True)
class CommandGiven:
    """An operator's command; answered by an `Answer` with the same ticket."""

    ticket: int
    command: Command


@dataclass(frozen=True, slots=True)
class EndpointsFound:
    """The newest answer of some places where endpoints are found."""

    found: Found


@dataclass(frozen=True, slots=True)
class Woke:
    """The instant of `deadline` has come; nothing else is new."""


Event = (
    SettingsChanged
    | MembersCompared
    | ReportArrived
    | LoopStalled
    | LeaseChanged
    | StateLoaded
    | Committed
    | CommitFailed
    | ZoneFound
    | FenceTaken
    | MarkerRead
    | ZoneRead
    | ZonesTouched
    | WriteEnded
    | PublicationChecked
    | ZonesAnswered
    | CommandGiven
    | EndpointsFound
    | Woke
)


@dataclass(frozen=True, slots=True)
class FindZones:
    """Ask the provider which zone serves each name; one `ZoneFound` for each."""

    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class TakeFence:
    """Put this token into the marker of a zone, before the zone is read under it; answered by
    `FenceTaken`. ``names``: to be listed there, as far as there is room."""

    zone: str
    token: FencingToken
    names: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ReadMarker:
    """Read the marker of a zone, without a change; answered by `MarkerRead`."""

    zone: str


@dataclass(frozen=True, slots=True)
class ReadZone:
    """Read these names of a zone; answered by `ZoneRead`. ``scan``: all of them have been read
    before and nothing waits for it, so it may take its time."""

    zone: str
    names: frozenset[str]
    scan: bool = False


@dataclass(frozen=True, slots=True)
class Apply:
    """Write this plan through the lease gate; answered by `WriteEnded`. A newer plan for the
    same zone replaces one that has not begun."""

    plan: Plan


@dataclass(frozen=True, slots=True)
class Verify:
    """Ask the servers of a zone until they answer this. Replaces the earlier expectations for the
    zone. Answered by `PublicationChecked` whenever the result changes."""

    zone: str
    expected: Mapping[RRsetKey, Expected]


@dataclass(frozen=True, slots=True)
class Recall:
    """Drop the plan for this zone, if it has not passed the lease gate; it is answered as not
    sent."""

    zone: str


@dataclass(frozen=True, slots=True)
class KeepMonitorList:
    """Keep this monitor list where agents fetch it, through the lease gate, until the next such
    action. ``token`` None: another instance does it."""

    monitors: MonitorList
    token: FencingToken | None


@dataclass(frozen=True, slots=True)
class UseEndpoints:
    """Check these endpoints, too, from now on, and plain addresses in these ways."""

    found: Found
    ways: Ways


@dataclass(frozen=True, slots=True)
class UseNames:
    """Zones and load balancers are called as in these settings from now on."""

    settings: Settings


@dataclass(frozen=True, slots=True)
class Commit:
    """Make these changes durable, in this order; answered by `Committed` or `CommitFailed`."""

    ticket: int
    changes: tuple[StateChange, ...]


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of a `CommandGiven`: in force (and for which load balancers and addresses), or
    refused and why; ``details`` are further sentences, one a line."""

    ticket: int
    ok: bool
    sentence: str
    lbs: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    details: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Resign:
    """Give the lease up, because another writer holds the marker of a zone."""

    reason: str


@dataclass(frozen=True, slots=True)
class Log:
    entry: LogEntry


@dataclass(frozen=True, slots=True)
class PublishStatus:
    status: Status


Action = (
    FindZones
    | TakeFence
    | ReadMarker
    | ReadZone
    | Apply
    | Recall
    | Verify
    | KeepMonitorList
    | UseEndpoints
    | UseNames
    | Commit
    | Answer
    | Resign
    | Log
    | PublishStatus
)
