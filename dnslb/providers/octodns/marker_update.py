"""Makes the first claim of a zone test an update, which a failover needs, and not only a creation.

A class may use other API calls and permissions for the two. So a new marker gets a provisional TTL,
which is then changed.
"""

from collections.abc import Sequence
from dataclasses import replace

from dnslb.model.dns.records import WriteReceipt
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common.generic_provider import MARKER_TTL_S, MarkerWrite
from dnslb.providers.common.service_zone import RRsetEdit, ZoneSnapshot

PROVISIONAL_TTL_S = 2 * MARKER_TTL_S


class UpdateTestingMarkerWrite:
    """A `ZoneWrite` like ``claim``, which must be repeated if it `has_created` the marker."""

    def __init__(self, claim: MarkerWrite) -> None:
        self._claim = claim
        self.zone = claim.zone
        self.action = claim.action
        self.names = claim.names
        self.purpose = claim.purpose
        self.promised = claim.promised
        self.has_created = False

    @property
    def token(self) -> FencingToken:
        return self._claim.token

    def edits(self, snapshot: ZoneSnapshot) -> Sequence[RRsetEdit]:
        edits = self._claim.edits(snapshot)
        self.has_created = not snapshot.marker_texts
        if self.has_created:
            return [replace(edit, ttl=PROVISIONAL_TTL_S) for edit in edits]
        update = snapshot.make_edit(snapshot.marker, MARKER_TTL_S, snapshot.marker_texts)
        # The stored TTL shows an unfinished test, so a retry cannot pass without it.
        if not edits and update.old_rrs[0].ttl == PROVISIONAL_TTL_S:
            return [update]
        return edits

    def confirm(self, snapshot: ZoneSnapshot) -> WriteReceipt:
        return self._claim.confirm(snapshot)
