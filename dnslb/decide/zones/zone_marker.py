"""What is known about one zone's ownership marker (`leadership.md` 2.2).

dnslb claims the marker when its lease starts, when a zone's pause ends, and whenever a read or
write shows that the marker has changed. An error proves nothing about the marker.
"""

from dataclasses import dataclass

from dnslb.model.election.lease import FencingToken


@dataclass(slots=True)
class ZoneMarker:
    """A marker is claimed once per lease, and again after it is found missing or changed."""

    token: FencingToken | None = None
    """The fencing token that the zone's ownership marker is known to hold."""
    pending_token: FencingToken | None = None
    """The fencing token that is being written to the marker."""
    is_ownership_unknown: bool = False
    """Whether writes to the zone wait because its provider, server or owner id has changed.

    They resume once `RelocatedOwnershipResolver` has determined which records dnslb still owns.
    """

    def needs_claim(self, token: FencingToken) -> bool:
        return self.token != token and self.pending_token is None

    def begin_claim(self, token: FencingToken) -> None:
        self.pending_token = token

    def confirm_claim(self, token: FencingToken) -> None:
        self.token = token
        self.pending_token = None

    def abandon_claim(self) -> None:
        self.pending_token = None

    def invalidate(self) -> None:
        """Require another claim before the next write."""
        self.token = None

    def set_ownership_unknown(self, is_unknown: bool) -> None:
        self.is_ownership_unknown = is_unknown
