"""What the name servers return for one RRset, and what resolvers may still have from them."""

from collections.abc import Mapping
from typing import NamedTuple


class FormerAnswer(NamedTuple):
    """An address that a name server has stopped returning, or returns with a lower TTL."""

    ttl: int
    """The TTL of the answer that expires last."""
    cached_until_boot: float


class WithdrawnAddress(NamedTuple):
    """An address that dnslb keeps out of a name, so that no name server should return it."""

    zone: str
    name: str
    address: str
    ttl: int
    expiry_wall: float = 0.0
    """Its time in `OwnedRRset.withdrawn`, which tells withdrawals apart; 0 if it has none."""


class ServedAnswers(NamedTuple):
    """The result of querying all name servers of a zone for one RRset."""

    addresses_by_server: Mapping[str, tuple[str, ...]] = {}
    errors_by_server: Mapping[str, str] = {}
    """The servers that must serve the zone, but gave no usable response."""
    ttl: int | None = None
    """The longest TTL in the responses; None if none has a record."""
    former_by_address: Mapping[str, FormerAnswer] = {}
