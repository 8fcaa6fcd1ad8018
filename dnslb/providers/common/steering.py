"""The interface through which the records of a steered name are read, compared and replaced."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol, runtime_checkable

from dnslb.model.dns.records import RRset
from dnslb.model.steering import SteeredName

UNDO_ADVICE = "if dnslb steer wrote it, restore the [steer] table and run dnslb steer undo"
"""For a load balancer whose name still has a steering record. Deleting that would leave a gap."""

type PublishedRtypes = Mapping[str, Collection[str]]
"""The record types that each used pool publishes."""


@dataclass(frozen=True, slots=True)
class NameRecord:
    """A record, or at Route 53 a record set, that determines a name's addresses."""

    text: str
    """One line with all its fields, by which it is shown, saved and compared."""
    values: tuple[str, ...] = field(compare=False)
    """The addresses that it has, and the names that it refers to, with their final dots."""
    raw: object = field(compare=False)
    """The provider's own form of it."""
    ttl: int = field(default=0, compare=False)
    """0 for a Route 53 alias, which has its target's TTL."""
    returns_cname: bool = field(default=False, compare=False)
    features: tuple[str, ...] = field(default=(), compare=False)
    """What it does beyond returning fixed addresses, such as "weighted routing"."""


class NameContents(NamedTuple):
    """A provider's records at one name."""

    records: Sequence[NameRecord]
    other_rtypes: frozenset[str]
    """The types of its other records, such as MX, which are never changed."""


class SteeringRequest(NamedTuple):
    """The input from which a provider builds a steering record."""

    steered: SteeredName
    current: NameContents
    rrsets_by_pool: Mapping[str, Sequence[RRset]]
    """What each pool publishes now."""
    rtypes: Collection[str]
    """The record types of the used pools, including those whose addresses are all down."""
    ttl: int


class BuiltRecords(NamedTuple):
    """The records that a name should have."""

    records: Sequence[NameRecord]
    notes: Sequence[str] = ()
    """What the operator should know about them."""
    warnings: Sequence[str] = ()
    """The known reasons why a name server may not serve them, each with its remedy."""
    blocker: str = ""
    """Why the provider would refuse to write them, and the remedy; "" if nothing is known."""


class SteeringZone(Protocol):
    """One zone at a provider that can steer. Its async methods raise `ProviderError`."""

    needs_trial: bool
    """Whether the provider accepts records that its name servers may be unable to serve."""

    async def read(self, name: str) -> NameContents:
        """Read a name, and refuse if its records cannot be replaced safely."""

    async def build_steering(self, request: SteeringRequest) -> BuiltRecords:
        """Build the records that steer a name, and refuse if they cannot work here."""

    async def is_applied(
        self, steered: SteeredName, current: NameContents, rtypes_by_pool: PublishedRtypes
    ) -> bool:
        """Return whether ``current`` has the table's pools, weights and clients, and nothing else.

        It must cover each record type that the pools publish. Its TTL does not matter.
        """

    def build_plain(self, rrset: RRset) -> Sequence[NameRecord]:
        """Build ordinary records."""

    async def replace(self, old: Sequence[NameRecord], new: Sequence[NameRecord]) -> None:
        """Replace ``old``, which are all records of their names, in one atomic change."""


@runtime_checkable
class SupportsSteering(Protocol):
    """A provider with records that choose among pools by weight or location."""

    def steering_zone(self, zone: str) -> SteeringZone:
        """Return the object that reads and writes them in ``zone``."""
