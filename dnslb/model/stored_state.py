"""The stored state that survives restarts and changes of leader.

It has ages instead of monotonic instants, which mean nothing to another process. Who loads it adds
the time that has passed since it was composed (`safety.md` 5.6).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from msgspec import UNSET, UnsetType

from dnslb.model.auto_checks import Known, Ways
from dnslb.model.discovery import Found, Target
from dnslb.model.incident import Incident
from dnslb.model.operator_commands import OperatorChange, OperatorState
from dnslb.model.records import RRsetKey
from dnslb.model.zone_holder import Holder, Naming

EARLIER_MAX = 4
"""How many older intentions of one RRset are kept beside the newest."""
Member = tuple[str, str]
"""A published address: (load balancer, address)."""


@dataclass(frozen=True, slots=True)
class Owned:
    """An RRset that is ours. ``values``: what we last wrote or adopted. ``intended``: what we were
    about to write. ``earlier``: what older writes with an unknown outcome may have left.

    Empty values mean that the RRset is known to be absent.
    """

    zone: str
    ttl: int
    values: tuple[str, ...]
    intended: tuple[str, ...] | None = None
    earlier: tuple[tuple[str, ...], ...] = ()
    asked_ttl: int | UnsetType = UNSET
    """The TTL that our write asked for, if the provider stored ``ttl`` instead. Otherwise it is
    left out of the stored state. Releases before 0.4.0 ignore it."""
    proxied: bool | UnsetType = UNSET
    """True if the name is behind the service's proxy. The service keeps that setting only with the
    records, so it is needed to restore them. Stored like ``asked_ttl``."""

    @property
    def newest(self) -> tuple[str, ...]:
        """What is in DNS if the last write was done."""
        return self.values if self.intended is None else self.intended

    @property
    def may_show(self) -> tuple[tuple[str, ...], ...]:
        """All values that our own writes may have left in DNS."""
        intended = () if self.intended is None else (self.intended,)
        return (self.values, *intended, *self.earlier)


@dataclass(frozen=True, slots=True)
class Window:
    """The withdrawal window: addresses published when it opened, and those withdrawn since."""

    age_s: float
    base: Mapping[str, int]
    withdrawn: frozenset[Member] = frozenset()


@dataclass(frozen=True, slots=True)
class Held:
    """Withdrawals from one RRset that wait for a person; an episode ends when none is left."""

    episode: int
    age_s: float
    addresses: frozenset[str]


@dataclass(frozen=True, slots=True)
class Flaps:
    """What flap damping remembers of one address."""

    count: int
    """The flaps that still lengthen the wait."""
    returned_age_s: float | None
    """Seconds since the last recovery."""
    changed_age_s: float
    """Seconds since the last halving, flap or failure."""
    failures: int = 0
    """The failures within the last hour. Set only while ``count`` is 0."""


@dataclass(frozen=True, slots=True)
class GuardMemory:
    """What the withdrawal guard has to remember. ``lost``: seconds since a verdict withdrew an
    address. ``kept_out``: addresses that verdicts withdrew, and that return only when a person
    approves it."""

    window: Window | None = None
    held: Mapping[RRsetKey, Held] = field(default_factory=dict)
    flaps: Mapping[Member, Flaps] = field(default_factory=dict)
    episodes: int = 0
    lost: Mapping[Member, float] = field(default_factory=dict)
    kept_out: frozenset[Member] = frozenset()


@dataclass(frozen=True, slots=True)
class Precedent:
    """The configuration by which the last writer decided. ``digest``: of all of it; "" if nobody
    has written yet. ``prints``: digests of each load balancer, made and read by
    `dnslb.decide.state.active_config`."""

    digest: str = ""
    prints: Mapping[str, bytes] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """``places``: for each zone, a digest of the place (provider, server, owner id) where the
    RRsets in ``owned`` are ours. Empty if an older release stored it; then they are ours where DNS
    is written now. ``found``:
    endpoints that the configuration does not list. ``ways``: what was learned of names with plain
    addresses."""

    owned: Mapping[RRsetKey, Owned] = field(default_factory=dict)
    guard: GuardMemory = field(default_factory=GuardMemory)
    precedent: Precedent = field(default_factory=Precedent)
    places: Mapping[str, str] = field(default_factory=dict)
    found: Found = field(default_factory=dict)
    ways: Ways = field(default_factory=dict)
    naming: Naming = field(default_factory=dict)
    """Which provider has the plain names of each zone."""


@dataclass(frozen=True, slots=True)
class RecordDecisions:
    """What the lease holder stores before and after a write: RRsets that changed (None: not ours
    any more), the whole state of the guard, and the places that changed ("": to be removed)."""

    owned: Mapping[RRsetKey, Owned | None]
    guard: GuardMemory
    places: Mapping[str, str] = field(default_factory=dict)
    naming: Mapping[str, Holder | None] = field(default_factory=dict)
    """The holders that changed; None removes one."""

    def apply(self, checkpoint: Checkpoint) -> Checkpoint:
        kept = dict(checkpoint.owned)
        for key, owned in self.owned.items():
            # Changed RRsets go to the end, so that all members of a cluster have the same order.
            kept.pop(key, None)
            if owned is not None:
                kept[key] = owned
        places = checkpoint.places
        if self.places:
            places = {z: place for z, place in {**places, **self.places}.items() if place}
        naming = checkpoint.naming
        if self.naming:
            naming = {z: one for z, one in {**naming, **self.naming}.items() if one is not None}
        return replace(checkpoint, owned=kept, guard=self.guard, places=places, naming=naming)


@dataclass(frozen=True, slots=True)
class PutInForce:
    """This configuration is in force from now on."""

    precedent: Precedent

    def apply(self, checkpoint: Checkpoint) -> Checkpoint:
        return replace(checkpoint, precedent=self.precedent)


@dataclass(frozen=True, slots=True)
class RecordIncidents:
    """People know of these incidents, and of no others."""

    incidents: tuple[Incident, ...]


@dataclass(frozen=True, slots=True)
class RecordFound:
    """These places have these endpoints from now on; None: the place is not configured any more."""

    found: Mapping[str, tuple[Target, ...] | None]

    def apply(self, checkpoint: Checkpoint) -> Checkpoint:
        merged = {**checkpoint.found, **self.found}
        return replace(checkpoint, found={p: t for p, t in merged.items() if t is not None})


@dataclass(frozen=True, slots=True)
class RecordWays:
    """This is known of these names from now on; None: nothing any more."""

    ways: Mapping[str, Known | None]

    def apply(self, checkpoint: Checkpoint) -> Checkpoint:
        merged = {**checkpoint.ways, **self.ways}
        return replace(checkpoint, ways={n: one for n, one in merged.items() if one is not None})


StateChange = (
    OperatorChange | RecordDecisions | PutInForce | RecordFound | RecordWays | RecordIncidents
)


@dataclass(frozen=True, slots=True)
class StoredState:
    """Everything that a state store keeps. ``incidents``: those that people know of."""

    operator: OperatorState = field(default_factory=OperatorState)
    checkpoint: Checkpoint = field(default_factory=Checkpoint)
    incidents: tuple[Incident, ...] = ()

    def apply(self, change: StateChange) -> StoredState:
        if isinstance(change, RecordDecisions | PutInForce | RecordFound | RecordWays):
            return replace(self, checkpoint=change.apply(self.checkpoint))
        if isinstance(change, RecordIncidents):
            return replace(self, incidents=change.incidents)
        return replace(self, operator=change.apply(self.operator))
