"""The stored form of the controller's decisions: the owned RRsets, and the guard's state.

The guard's state holds ages instead of monotonic instants, which are meaningless in another
process. The loader adds the time that has passed since it was composed (`leadership.md` 5.6).
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from msgspec import UNSET, UnsetType

from dnslb.model.dns.records import OldTtl, RecordAttributes, RRsetKey

UNCONFIRMED_MAX = 4
"""The maximum number of earlier unconfirmed writes that are remembered per RRset."""
type LbAddress = tuple[str, str]
"""A published address: (load balancer, address)."""
PROPAGATION_S_MAX = 600.0
"""How long a withdrawal is remembered beyond its TTL, because name servers may apply it late."""


class SupersededPrimary(NamedTuple):
    """An address that has lost to another Redis primary, with its `PrimaryClaim` at that time."""

    address: str
    run_id: str
    promotion_offset: int
    successor_run_id: str = ""
    """The primary that was selected last, which has the writes that this one lacks."""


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
    """
    proxied: bool | UnsetType = UNSET
    """True if the name is behind the DNS service's proxy; otherwise omitted from the stored state.

    The service loses this setting when the name's records are deleted, so dnslb needs it to restore
    them.
    """
    attributes: RecordAttributes | UnsetType = UNSET
    """The attributes of the present and the withdrawn records; omitted if there are none."""
    old_ttl: OldTtl | UnsetType = UNSET
    """Omitted unless dnslb has lowered the TTL."""
    empty_sources: tuple[str, ...] | UnsetType = UNSET
    """The discovery sources that had no result while something else listed all of these addresses.

    They do not keep a removed address in DNS (`votes.md` 3.11). Omitted if there are none.
    """
    withdrawn: tuple[tuple[str, float], ...] | UnsetType = UNSET
    """The recently withdrawn addresses, each with the wall-clock time until which it may be cached.

    With these, ``drain --wait`` finds the name under another leader. Omitted if there are none.
    """
    created: bool | UnsetType = UNSET
    """True if a confirmed write of dnslb created the RRset, below a ``[discover]`` table's domain.

    Otherwise it is omitted, and the RRset counts as adopted.
    """
    passed_paths: tuple[tuple[str, str], ...] | UnsetType = UNSET
    """For each address of a discovered name, a digest of the team's path with which it was last
    healthy, or "" if it has not been healthy since that path changed (`guard.md` 4.4).

    Addresses that passed with the table's path are omitted.
    """
    release: Literal["removed", "listed"] | UnsetType = UNSET
    """Set from the name's release until DNS is first read after its return; otherwise omitted.

    An external edit in that time ends the ownership. "listed" means that the RRset counts as ours
    only because the marker lists the name (`leadership.md` 3.9).
    """
    never_passed: tuple[str, ...] | UnsetType = UNSET
    """The name's addresses that failed in DNS without ever having passed (`checks.md` 4.14).

    Omitted if there are none.
    """
    unchecked_ipv6: tuple[str, ...] | UnsetType = UNSET
    """The name's IPv6 addresses that have been in DNS, and cannot be checked (`votes.md` 4.16).

    They return with their servers. Omitted if there are none.
    """
    superseded_primaries: tuple[SupersededPrimary, ...] | UnsetType = UNSET
    """The name's Redis primaries that have lost to another (`votes.md` 4.17); omitted if none."""
    refused_ttl: int | UnsetType = UNSET
    """The default TTL, if the provider has refused to lower ``ttl`` to it; otherwise omitted."""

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

    def aged_by(self, elapsed_s: float) -> Flaps:
        """Return the same history, with its ages measured ``elapsed_s`` later."""
        returned_age_s = None if self.returned_age_s is None else self.returned_age_s + elapsed_s
        return Flaps(self.count, returned_age_s, self.changed_age_s + elapsed_s, self.failures)


@dataclass(frozen=True, slots=True)
class GuardState:
    """The persistent state of the withdrawal limit, flap damping and manual failback."""

    window: WithdrawalWindow | None = None
    held: Mapping[RRsetKey, HeldWithdrawals] = field(default_factory=dict)
    flaps: Mapping[LbAddress, Flaps] = field(default_factory=dict)
    episodes: int = 0
    withdrawal_ages: Mapping[LbAddress, float] = field(default_factory=dict)
    """Seconds since each address was withdrawn for failing its health checks."""
    kept_out: frozenset[LbAddress] = frozenset()
    """The addresses that were withdrawn as unhealthy and need approval to be republished."""
    flaps_age_s: float | None = None
    """Seconds since the fixed time at which the ages in ``flaps`` are measured.

    Later events have negative ages. None, as up to 0.13.0, measures them with the other ages.
    """


@dataclass(frozen=True, slots=True)
class ConfigDigests:
    """Digests of the configuration that the last DNS writer used."""

    digest: str = ""
    """The digest of the whole configuration; "" if no instance has written yet."""
    by_name: Mapping[str, bytes] = field(default_factory=dict)
    """The digests of each load balancer, in the format of `dnslb.decide.changes.config_digests`."""
    migrated_names: frozenset[str] = frozenset()
    """The keys of ``by_name`` whose digests an earlier release computed, from its own check ids."""
