"""The rules for a name at which dnslb has no addresses yet: adoption, and the wait for a primary.

See `safety.md` 3.3.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence

from dnslb.decide.selection.desired import DesiredAddresses
from dnslb.decide.status.explanations import join_limited
from dnslb.model.balancers.loadbalancer import rtype_of

PRIMARY_WAIT_S = 10.0
"""The longest time for which a new name waits for the first result of a preferred endpoint."""
_DESIRED_SETS_MAX = 100


class FirstPublication:
    """The history of one name from startup until dnslb owns addresses there."""

    __slots__ = ("_desired_sets", "_first_read", "wait_until_mono")

    def __init__(self) -> None:
        # The RRsets that were desired while the health of every endpoint was known.
        self._desired_sets: set[frozenset[str]] = set()
        self._first_read: Collection[frozenset[str]] | None = None
        self.wait_until_mono = math.inf
        """When the wait for a preferred endpoint ends; infinite if it has not begun."""

    def note_published(self, published: Sequence[str] | None) -> None:
        """Record the addresses in DNS, if this is the first time that they are known."""
        if self._first_read is None and published is not None:
            self._first_read = _split_by_type(published)
            # Only the leader runs discovery, so time that was spent as a follower does not count.
            self.wait_until_mono = math.inf

    def note_desired(self, desired: DesiredAddresses) -> None:
        """Record a decision that was made while the health of every endpoint was known."""
        if len(self._desired_sets) < _DESIRED_SETS_MAX and not desired.mirrors_dns:
            self._desired_sets.update(_split_by_type(desired.addresses))

    def was_desired(self, values: Collection[str]) -> bool:
        """Return whether an RRset is unchanged since its first read, and has been desired."""
        found = frozenset(values)
        return found in (self._first_read or ()) and found in self._desired_sets

    def await_primary(
        self,
        pending: Mapping[str, int],
        active: float,
        published: Sequence[str] | None,
        now_mono: float,
    ) -> DesiredAddresses | None:
        """Leave DNS unchanged while a better priority than ``active`` has no first result.

        ``pending`` has the priority of each address and discovery source without a result. Returns
        None if there is nothing to wait for, or the wait is over.
        """
        awaited = [one for one, priority in pending.items() if priority < active]
        if not awaited:
            return None
        self.wait_until_mono = min(self.wait_until_mono, now_mono + PRIMARY_WAIT_S)
        if now_mono >= self.wait_until_mono:
            return None
        sentence = (
            f"waiting up to {PRIMARY_WAIT_S:g} s for the first result from "
            f"{join_limited(awaited, 3)}; DNS is unchanged"
        )
        return DesiredAddresses(tuple(published or ()), "unknown", sentence)


def _split_by_type(addresses: Collection[str]) -> list[frozenset[str]]:
    rtypes = {rtype_of(address) for address in addresses}
    return [frozenset(a for a in addresses if rtype_of(a) == rtype) for rtype in rtypes]
