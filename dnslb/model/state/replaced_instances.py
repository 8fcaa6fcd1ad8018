"""The stored record of a single instance that a cluster has replaced (`safety.md` 5.3)."""

from __future__ import annotations

from dataclasses import dataclass

from dnslb.model.election.lease import FencingToken


@dataclass(frozen=True, slots=True)
class ReplacedInstance:
    """A single instance whose overrides the cluster has stored."""

    markers: tuple[tuple[str, FencingToken], ...] = ()
    """Its zones, without a provider, each with the marker that the cluster may remove."""
