"""The rules for a name at which dnslb has no addresses yet: adoption, and the wait for a primary.

See `safety.md` 3.3.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping

from dnslb.decide.health.addresses import BalancerHealth
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.desired import choose_addresses
from dnslb.decide.selection.inputs import SelectionInput
from dnslb.decide.selection.result import DesiredAddresses, Why
from dnslb.model.balancers.loadbalancer import rtype_of

PRIMARY_WAIT_S = 10.0
"""The longest time for which a new name waits for the first result of a preferred endpoint."""
_DESIRED_SETS_MAX = 100


class FirstPublication:
    """The history of one name from startup until dnslb owns addresses there."""

    __slots__ = ("_began_mono", "_desired_sets", "_first_read", "_wait_until_mono")

    def __init__(self, began_mono: float) -> None:
        self._began_mono = began_mono
        # The RRsets that were desired while the health of every endpoint was known.
        self._desired_sets: set[frozenset[str]] = set()
        self._first_read: Collection[frozenset[str]] | None = None
        # When the wait for a preferred endpoint ends; infinite if it has not begun.
        self._wait_until_mono = math.inf

    def record(self, lb: SelectionInput, desired: DesiredAddresses, health: BalancerHealth) -> None:
        """Remember the first read of the name, and ``desired`` if all health states are known.

        Also remember what would be desired without the failures during this history, because
        they may have happened before the last address had its first result.
        """
        if self._first_read is None and lb.published is not None:
            self._first_read = _split_by_type(lb.published)
            # Only the leader runs discovery, so time that was spent as a follower does not count.
            self._wait_until_mono = math.inf
        # `up-after` does not apply to an address that is in DNS, which adoption assumes.
        rising = {c.address for c in lb.candidates if c.up_after_s}
        if any(c.state == "unknown" and c.address not in rising for c in lb.candidates):
            return
        self._remember(_desired_with_healthy(lb, rising) if rising else desired)
        down = {c.address for c in lb.candidates if c.state == "unhealthy"}
        if down and (failed := down & health.working_after(self._began_mono)):
            self._remember(_desired_with_healthy(lb, rising | failed))

    def _remember(self, desired: DesiredAddresses) -> None:
        if len(self._desired_sets) < _DESIRED_SETS_MAX and not desired.mirrors_dns:
            self._desired_sets.update(_split_by_type(desired.addresses))

    def was_desired(self, values: Collection[str]) -> bool:
        """Return whether an RRset is unchanged since its first read, and has been desired."""
        found = frozenset(values)
        return found in (self._first_read or ()) and found in self._desired_sets

    def wait_for_primary(
        self,
        lb: SelectionInput,
        desired: DesiredAddresses,
        pending: Mapping[str, int],
        context: EvaluationContext,
    ) -> DesiredAddresses:
        """Leave DNS unchanged for up to `PRIMARY_WAIT_S`, rather than begin with a standby.

        This applies while no configured address is in DNS, and something in ``pending`` has a
        better priority than every healthy address. ``pending`` has the priority of each address and
        discovery source that has had no result yet.
        """
        if desired.mirrors_dns or any(c.published for c in lb.candidates):
            return desired
        if awaited := [one for one, priority in pending.items() if priority < lb.healthy_priority]:
            self._wait_until_mono = min(self._wait_until_mono, context.now.mono + PRIMARY_WAIT_S)
        context.evaluate_at(self._wait_until_mono)
        if not awaited or context.now.mono >= self._wait_until_mono:
            return desired
        unchanged = DesiredAddresses(lb.published or (), "unknown")
        return unchanged.because(Why.AWAITING_PRIMARY, awaited)


def _desired_with_healthy(lb: SelectionInput, addresses: Collection[str]) -> DesiredAddresses:
    """Return what would be desired if ``addresses`` were healthy too."""
    assumed = [c._replace(state="healthy") if c.address in addresses else c for c in lb.candidates]
    return choose_addresses(SelectionInput(lb.policy, assumed, lb.published, lb.history))


def _split_by_type(addresses: Collection[str]) -> list[frozenset[str]]:
    rtypes = {rtype_of(address) for address in addresses}
    return [frozenset(a for a in addresses if rtype_of(a) == rtype) for rtype in rtypes]
