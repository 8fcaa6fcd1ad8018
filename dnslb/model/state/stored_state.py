"""The persistent state that survives restarts and leader changes.

It holds ages instead of monotonic instants, which are meaningless in another process. The loader
adds the time that has passed since the state was composed (`leadership.md` 5.6).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Literal

from msgspec import UNSET, UnsetType

from dnslb.model.balancers.auto_checks import AutoChecks, StoredAutoCheck
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target
from dnslb.model.balancers.provider_suffix_rules import HolderMap, ZoneHolder
from dnslb.model.dns.records import OldTtl, RecordAttributes, RRsetKey
from dnslb.model.operator_commands import OperatorChange, OperatorState
from dnslb.model.state.facts import Facts, RecordFacts
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.state.released_addresses import ReleasedAddress

UNCONFIRMED_MAX = 4
"""The maximum number of earlier unconfirmed writes that are remembered per RRset."""
LbAddress = tuple[str, str]
"""A published address: (load balancer, address)."""
PROPAGATION_S_MAX = 600.0
"""How long a withdrawal is remembered beyond its TTL, because name servers may apply it late."""


@dataclass(frozen=True, slots=True)
class OwnedRRset:
    """The stored state of an RRset that dnslb manages.

    An empty tuple of addresses means that the RRset is known not to exist.
    """

    zone: str
    ttl: int
    values: tuple[str, ...]
    """The addresses that were last written or adopted."""
    intended: tuple[str, ...] | None = None
    """The addresses of a write that was about to be sent and is not yet confirmed."""
    earlier: tuple[tuple[str, ...], ...] = ()
    """The address sets that may be in DNS because of earlier writes whose outcome is unknown."""
    asked_ttl: int | UnsetType = UNSET
    """The TTL that dnslb requested, if the provider stored a different one (``ttl``).

    If the provider accepted the requested TTL, this field is omitted from the stored state.
    Releases before 0.4.0 ignore it.
    """
    proxied: bool | UnsetType = UNSET
    """True if the name is behind the DNS service's proxy; otherwise omitted from the stored state.

    The service loses this setting when the name's records are deleted, so dnslb needs it to restore
    them. Releases before 0.4.0 ignore it.
    """
    attributes: RecordAttributes | UnsetType = UNSET
    """The attributes of the present and the withdrawn records; omitted if there are none."""
    old_ttl: OldTtl | UnsetType = UNSET
    """Omitted unless dnslb has lowered the TTL. Releases before 0.4.0 ignore it."""
    empty_sources: tuple[str, ...] | UnsetType = UNSET
    """The discovery sources that had no result while something else listed all of these addresses.

    They do not keep a removed address in DNS (`votes.md` 3.11). Omitted if there are none.
    Releases before 0.4.0 ignore it.
    """
    withdrawn: tuple[tuple[str, float], ...] | UnsetType = UNSET
    """The recently withdrawn addresses, each with the wall-clock time until which it may be cached.

    With these, ``drain --wait`` finds the name under another leader. Omitted if there are none.
    Releases up to 0.4.0 ignore it.
    """
    released: tuple[ReleasedAddress, ...] | UnsetType = UNSET
    """What ``withdrawn`` had at all released names; one arbitrary RRset stores it.

    Releases up to 0.4.0 ignore it here. They would refuse a new field of the state itself, and take
    an empty RRset at the released name for one that they still own.
    """
    created: bool | UnsetType = UNSET
    """True if a confirmed write of dnslb created the RRset, below a ``[discover]`` table's domain.

    Otherwise it is omitted, and the RRset counts as adopted. Releases up to 0.4.0 ignore it.
    """
    passed_paths: tuple[tuple[str, str], ...] | UnsetType = UNSET
    """For each address of a discovered name, a digest of the team's path with which it was last
    healthy, or "" if it has not been healthy since that path changed (`guard.md` 4.4).

    Addresses that passed with the table's path are omitted. Releases up to 0.4.0 ignore it.
    """
    release: Literal["removed", "listed"] | UnsetType = UNSET
    """Set from the name's release until DNS is first read after its return; otherwise omitted.

    An external edit in that time ends the ownership. "listed" means that the RRset counts as ours
    only because the marker lists the name (`leadership.md` 3.9). Releases up to 0.5.0 ignore it.
    """

    @property
    def newest(self) -> tuple[str, ...]:
        """The addresses in DNS, assuming that the latest write succeeded."""
        return self.values if self.intended is None else self.intended

    @property
    def is_being_created(self) -> bool:
        """Whether dnslb intends to create the RRset, and does not know that it has succeeded."""
        return bool(self.intended) and not self.values

    @property
    def possible_values(self) -> tuple[tuple[str, ...], ...]:
        """Every set of addresses that our own writes may have left in DNS."""
        intended_values = () if self.intended is None else (self.intended,)
        return (self.values, *intended_values, *self.earlier)


@dataclass(frozen=True, slots=True)
class WithdrawalWindow:
    """The current time window of the withdrawal limit."""

    age_s: float
    base: Mapping[str, int]
    """The number of addresses that each load balancer had published when the window opened."""
    withdrawn: frozenset[LbAddress] = frozenset()
    """The addresses withdrawn since the window opened."""


@dataclass(frozen=True, slots=True)
class HeldWithdrawals:
    """The withdrawals from one RRset that are held for approval."""

    episode: int
    """The sequence number of this hold period.

    A hold period lasts until the RRset has no held withdrawals left.
    """
    age_s: float
    addresses: frozenset[str]


@dataclass(frozen=True, slots=True)
class Flaps:
    """The flap damping state of one address."""

    count: int
    """The number of flaps that still lengthen the wait before the address is republished."""
    returned_age_s: float | None
    """Seconds since the last recovery."""
    changed_age_s: float
    """Seconds since the last flap, failure or halving of ``count``."""
    failures: int = 0
    """The number of times that the address failed in the last hour.

    Stored only while the flap ``count`` is 0.
    """


@dataclass(frozen=True, slots=True)
class GuardState:
    """The persistent state of the withdrawal limit, flap damping and manual failback."""

    window: WithdrawalWindow | None = None
    held: Mapping[RRsetKey, HeldWithdrawals] = field(default_factory=dict)
    flaps: Mapping[LbAddress, Flaps] = field(default_factory=dict)
    episodes: int = 0
    lost: Mapping[LbAddress, float] = field(default_factory=dict)
    """Seconds since each address was withdrawn for failing its health checks."""
    kept_out: frozenset[LbAddress] = frozenset()
    """The addresses that were withdrawn as unhealthy and need approval to be republished."""


@dataclass(frozen=True, slots=True)
class ConfigDigests:
    """Digests of the configuration that the last DNS writer used."""

    digest: str = ""
    """The digest of the whole configuration; "" if no instance has written yet."""
    prints: Mapping[str, bytes] = field(default_factory=dict)
    """The digests of each load balancer, in the format of `dnslb.decide.changes.active_config`."""


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The controller's persistent state."""

    owned: Mapping[RRsetKey, OwnedRRset] = field(default_factory=dict)
    guard: GuardState = field(default_factory=GuardState)
    precedent: ConfigDigests = field(default_factory=ConfigDigests)
    places: Mapping[str, str] = field(default_factory=dict)
    """By zone, a digest of the provider, server and owner id for which ``owned`` is valid.

    Empty if an older release stored the state; ``owned`` then applies to the current provider.
    """
    found: DiscoveredTargets = field(default_factory=dict)
    """The discovered endpoints, by discovery source."""
    checks: AutoChecks = field(default_factory=dict)
    """The auto-detected checks, by load balancer name."""
    naming: HolderMap = field(default_factory=dict)
    """For each zone, the provider whose names have no ``@provider`` suffix."""


@dataclass(frozen=True, slots=True)
class RecordDecisions:
    """The state change that the lease holder stores before and after each DNS write."""

    owned: Mapping[RRsetKey, OwnedRRset | None]
    """The RRsets that changed; None removes one that is no longer managed."""
    guard: GuardState
    """The complete guard state, which replaces the stored one."""
    places: Mapping[str, str] = field(default_factory=dict)
    """For each zone whose provider, server or owner id changed, the new digest of these (see
    `Checkpoint.places`). "" removes the zone's entry.
    """
    naming: Mapping[str, ZoneHolder | None] = field(default_factory=dict)
    """For each zone where it changed, the provider whose names have no ``@provider`` suffix (see
    `Checkpoint.naming`). None removes the zone's entry.
    """

    def apply(self, checkpoint: Checkpoint) -> Checkpoint:
        rrsets = dict(checkpoint.owned)
        for key, rrset in self.owned.items():
            # Changed RRsets go to the end, so that all members of a cluster have the same order.
            rrsets.pop(key, None)
            if rrset is not None:
                rrsets[key] = rrset
        locations = checkpoint.places
        if self.places:
            locations = {z: digest for z, digest in {**locations, **self.places}.items() if digest}
        naming = checkpoint.naming
        if self.naming:
            naming = {z: h for z, h in {**naming, **self.naming}.items() if h is not None}
        return replace(checkpoint, owned=rrsets, guard=self.guard, places=locations, naming=naming)


@dataclass(frozen=True, slots=True)
class ActivateConfig:
    """A state change that sets the cluster's active configuration: the one under which DNS may be
    changed without approval.
    """

    precedent: ConfigDigests

    def apply(self, checkpoint: Checkpoint) -> Checkpoint:
        return replace(checkpoint, precedent=self.precedent)


@dataclass(frozen=True, slots=True)
class RecordIncidents:
    """A state change that replaces the list of incidents for which notifications were sent."""

    incidents: tuple[Incident, ...]


@dataclass(frozen=True, slots=True)
class RecordDiscovered:
    """A state change that sets the endpoints of discovery sources; None removes a source."""

    found: Mapping[str, tuple[Target, ...] | None]

    def apply(self, checkpoint: Checkpoint) -> Checkpoint:
        merged_targets = {**checkpoint.found, **self.found}
        return replace(checkpoint, found={p: t for p, t in merged_targets.items() if t is not None})


@dataclass(frozen=True, slots=True)
class RecordAutoChecks:
    """A state change that sets the auto-detected checks of names; None removes a name's entry."""

    checks_by_lb: Mapping[str, StoredAutoCheck | None]

    def apply(self, checkpoint: Checkpoint) -> Checkpoint:
        checks_by_lb = {**checkpoint.checks, **self.checks_by_lb}
        return replace(checkpoint, checks={n: c for n, c in checks_by_lb.items() if c is not None})


StateChange = (
    OperatorChange
    | RecordDecisions
    | ActivateConfig
    | RecordDiscovered
    | RecordAutoChecks
    | RecordIncidents
    | RecordFacts
)


@dataclass(frozen=True, slots=True)
class StoredState:
    """Everything that a state store persists."""

    operator: OperatorState = field(default_factory=OperatorState)
    checkpoint: Checkpoint = field(default_factory=Checkpoint)
    incidents: tuple[Incident, ...] = ()
    """The open incidents for which notifications were sent."""
    facts: Facts = field(default_factory=Facts)

    def apply(self, change: StateChange) -> StoredState:
        if isinstance(
            change, RecordDecisions | ActivateConfig | RecordDiscovered | RecordAutoChecks
        ):
            return replace(self, checkpoint=change.apply(self.checkpoint))
        if isinstance(change, RecordIncidents):
            return replace(self, incidents=change.incidents)
        if isinstance(change, RecordFacts):
            return replace(self, facts=change.apply(self.facts))
        return replace(self, operator=change.apply(self.operator))
