"""The stored record of a single instance that a cluster has replaced (`leadership.md` 5.3)."""

from dataclasses import dataclass

from dnslb.model.election.lease import FencingToken
from dnslb.model.state.released_addresses import ReleasedAddress


@dataclass(frozen=True, slots=True)
class ReplacedInstance:
    """A single instance whose overrides and earlier TTLs the cluster has stored."""

    markers: tuple[tuple[str, FencingToken], ...] = ()
    """Its zones, without a provider, each with the marker that the cluster may remove."""
    old_ttls: tuple[tuple[str, float], ...] = ()
    """The DNS names whose TTL it lowered, each with the wall-clock time when the old TTL runs out.

    `ANY_SCOPE` stands for all names.
    """
    withdrawals: tuple[ReleasedAddress, ...] = ()
    """Its recent withdrawals, from configured and released names."""
