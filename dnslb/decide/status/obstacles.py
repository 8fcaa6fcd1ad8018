"""Finds why a name does not have its desired records. Builds no text.

`RULES` lists the obstacles, the most fundamental first. A caller describes what it knows about the
name as `UpdateFacts`, and words the obstacles that concern it. The rules only explain: the planner
decides what is written, and the watchdog detects a blocked failover without them.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence, Set as AbstractSet
from enum import Enum, auto
from typing import NamedTuple, Self

from dnslb.decide.zones.zone import ZoneState
from dnslb.decide.zones.zone_writes import WriteBlockReason
from dnslb.model.operator_commands import Pause
from dnslb.model.views.status import ChangeView, StatusAlert


class ZoneFailure(NamedTuple):
    """The changes that a failing zone cannot write."""

    refused_names: Collection[str]
    """The names that the provider refuses; empty if the whole zone fails."""
    refused_ips_by_name: Mapping[str, AbstractSet[str]]
    """For those names, the addresses whose withdrawal or addition was refused."""

    @classmethod
    def of(cls, zone: ZoneState) -> Self | None:
        """Return the zone's failure, or None if it works."""
        errors = zone.errors
        if errors.current_failure is None:
            return None
        return cls(errors.refused_names, errors.quarantine.refused_addresses)


class UpdateFacts(NamedTuple):
    """The known state of one name's update. No default is an obstacle."""

    name: str
    addresses: AbstractSet[str] = frozenset()
    """The addresses that a held change must hold back, all of them; empty if any change counts."""
    next_addresses: AbstractSet[str] = frozenset()
    """The addresses that the provider must have refused; empty if any refusal counts."""
    frozen: str | None = None
    """Why the load balancer is frozen."""
    pause: Pause | None = None
    queued: str | None = None
    """Why the planner has queued the name's change."""
    has_store_error: bool = False
    has_lookup_error: bool = False
    """Whether the lookup of the name's zone has failed."""
    zone_failure: ZoneFailure | None = None
    has_unconfirmed_write: bool = False
    """Whether a write with an unknown outcome may still change the records."""
    changes: Sequence[ChangeView] = ()
    """The name's changes. Those that are neither held nor failed are ignored."""
    plan_problem: StatusAlert | None = None
    """The alert that says why the planner leaves the name unchanged."""
    has_all_names: bool = True
    gate: str | None = None
    """Why the startup gate blocks writes."""
    is_attended: bool = True
    """Whether some instance has led for long enough recently."""
    has_leader: bool = True
    awaits_previous_leader: bool = False
    is_rate_limited: bool = False
    has_zone: bool = True
    is_zone_read: bool = True
    is_write_in_flight: bool = False
    write_block: WriteBlockReason | None = None


class Condition(Enum):
    """An obstacle that has no details of its own."""

    STORE_ERROR = auto()
    LOOKUP_ERROR = auto()
    ZONE_ERROR = auto()  # affects all of the zone's names
    REFUSED = auto()  # the provider refuses this name's update
    STARTING = auto()  # some names await their first evaluation
    UNATTENDED = auto()
    NO_LEADER = auto()
    PREVIOUS_LEADER = auto()  # its last write may still be in flight
    RATE_LIMITED = auto()
    NO_ZONE = auto()
    ZONE_UNREAD = auto()
    WRITE_IN_FLIGHT = auto()


class Frozen(NamedTuple):
    reason: str


class Queued(NamedTuple):
    reason: str


class Held(NamedTuple):
    """A change that awaits approval, or that an operator has rejected."""

    change: ChangeView


class FailedWrite(NamedTuple):
    change: ChangeView


class LeftUnchanged(NamedTuple):
    alert: StatusAlert


class GateClosed(NamedTuple):
    reason: str


class WriteDelayed(NamedTuple):
    block: WriteBlockReason


type UpdateObstacle = (
    Condition
    | Frozen
    | Pause
    | Queued
    | Held
    | FailedWrite
    | LeftUnchanged
    | GateClosed
    | WriteDelayed
)
type ObstacleRule = Callable[[UpdateFacts], Iterator[UpdateObstacle]]


def _stopped(facts: UpdateFacts) -> Iterator[UpdateObstacle]:
    """dnslb does not try to update the name."""
    if facts.frozen is not None:
        yield Frozen(facts.frozen)
    if facts.pause is not None:
        yield facts.pause
    if facts.queued is not None:
        yield Queued(facts.queued)


def _failing(facts: UpdateFacts) -> Iterator[UpdateObstacle]:
    """The state store or the provider fails."""
    if facts.has_store_error:
        yield Condition.STORE_ERROR
    if facts.has_lookup_error:
        yield Condition.LOOKUP_ERROR
    if (failure := facts.zone_failure) is None:
        return
    if not failure.refused_names:
        yield Condition.ZONE_ERROR
    if facts.name not in failure.refused_names or facts.has_unconfirmed_write:
        return
    # An address that has not been refused may still get its turn.
    if facts.next_addresses <= failure.refused_ips_by_name.get(facts.name, facts.next_addresses):
        yield Condition.REFUSED


def _held(facts: UpdateFacts) -> Iterator[UpdateObstacle]:
    """A change waits for the operator. An address that awaits its failback is not yet desired."""
    for change in facts.changes:
        is_held = change.state == "held" and change.hold != "return"
        if is_held and all(_holds_back(change, address) for address in facts.addresses):
            yield Held(change)


def _holds_back(change: ChangeView, address: str) -> bool:
    is_published = address in change.before
    if is_published and change.hold in ("first-contact", "drift"):
        return True  # These leave the whole RRset unchanged, whichever addresses are selected.
    return is_published != (address in change.after)


def _failed_write(facts: UpdateFacts) -> Iterator[UpdateObstacle]:
    """A write has failed. For a name that the provider refuses, `_failing` knows better."""
    if facts.zone_failure is None or facts.name not in facts.zone_failure.refused_names:
        yield from (FailedWrite(change) for change in facts.changes if change.state == "failed")


def _left_unchanged(facts: UpdateFacts) -> Iterator[UpdateObstacle]:
    """The planner may not change the name's records."""
    if facts.plan_problem is not None:
        yield LeftUnchanged(facts.plan_problem)


def _instance_waits(facts: UpdateFacts) -> Iterator[UpdateObstacle]:
    """No instance may write yet."""
    if not facts.has_all_names:
        yield Condition.STARTING
    if facts.gate is not None:
        yield GateClosed(facts.gate)
    if not facts.is_attended:
        yield Condition.UNATTENDED
    if not facts.has_leader:
        yield Condition.NO_LEADER
    if facts.awaits_previous_leader:
        yield Condition.PREVIOUS_LEADER


def _zone_waits(facts: UpdateFacts) -> Iterator[UpdateObstacle]:
    """The zone is not ready for the next write."""
    if facts.is_rate_limited:
        yield Condition.RATE_LIMITED
    if not facts.has_zone:
        yield Condition.NO_ZONE
    if not facts.is_zone_read:
        yield Condition.ZONE_UNREAD
    if facts.is_write_in_flight:
        yield Condition.WRITE_IN_FLIGHT
    if facts.write_block is not None:
        yield WriteDelayed(facts.write_block)


RULES: Sequence[ObstacleRule] = (
    _stopped,
    _failing,
    _held,
    _failed_write,
    _left_unchanged,
    _instance_waits,
    _zone_waits,
)


def find_obstacles(facts: UpdateFacts) -> Iterator[UpdateObstacle]:
    """Yield what keeps a name from its desired records, the most fundamental obstacle first."""
    for rule in RULES:
        yield from rule(facts)
