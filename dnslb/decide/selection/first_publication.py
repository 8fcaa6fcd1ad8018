"""The rules for a name's first results: adoption of its records, and the wait for a primary.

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
"""The longest time for which a name waits for the first health state of a preferred endpoint."""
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
        self._record_desired(_desired_with_healthy(lb, rising) if rising else desired)
        down = {c.address for c in lb.candidates if c.state == "unhealthy"}
        if down and (newly_failed := down & health.working_after(self._began_mono)):
            self._record_desired(_desired_with_healthy(lb, rising | newly_failed))

    def _record_desired(self, desired: DesiredAddresses) -> None:
        if len(self._desired_sets) < _DESIRED_SETS_MAX and not desired.mirrors_dns:
            self._desired_sets.update(_split_by_type(desired.addresses))

    def was_desired(self, values: Collection[str]) -> bool:
        """Return whether an RRset is unchanged since its first read, and has been desired."""
        value_set = frozenset(values)
        return value_set in (self._first_read or ()) and value_set in self._desired_sets

    def wait_deadline_mono(self, mono: float) -> float:
        """Return when the wait for a preferred endpoint ends; it begins at the first call."""
        self._wait_until_mono = min(self._wait_until_mono, mono + PRIMARY_WAIT_S)
        return self._wait_until_mono


def wait_for_primary(
    lb: SelectionInput,
    desired: DesiredAddresses,
    pending: Mapping[str, int],
    first_publication: FirstPublication | None,
    context: EvaluationContext,
) -> DesiredAddresses:
    """Leave DNS unchanged for up to `PRIMARY_WAIT_S`, rather than publish a standby for a moment.

    ``pending`` has the priority of each address and discovery source that has had no result yet.
    The wait applies if one of them is better than every healthy address, and:

    - to a new name, which has a ``first_publication``, while no configured address is in DNS;
    - to any other name just after startup, while all that DNS has is unhealthy. A drained or
      forced-down address therefore leaves at once.
    """
    awaited = [address for address, priority in pending.items() if priority < lb.healthy_priority]
    if desired.mirrors_dns or not awaited:
        return desired
    if first_publication is not None and not any(c.published for c in lb.candidates):
        until_mono = first_publication.wait_deadline_mono(context.now.mono)
    elif {c.address for c in lb.candidates if c.state == "unhealthy"} >= set(lb.published or ()):
        until_mono = context.started_mono + PRIMARY_WAIT_S
    else:
        return desired
    if context.now.mono >= until_mono:
        return desired
    context.schedule_evaluation(until_mono)
    return DesiredAddresses(lb.published or (), "unknown").because(Why.AWAITING_PRIMARY, awaited)


def _desired_with_healthy(lb: SelectionInput, addresses: Collection[str]) -> DesiredAddresses:
    """Return what would be desired if ``addresses`` were healthy too."""
    assumed = [c._replace(state="healthy") if c.address in addresses else c for c in lb.candidates]
    return choose_addresses(SelectionInput(lb.policy, assumed, lb.published, lb.history))


def _split_by_type(addresses: Collection[str]) -> list[frozenset[str]]:
    rtypes = {rtype_of(address) for address in addresses}
    return [frozenset(a for a in addresses if rtype_of(a) == rtype) for rtype in rtypes]
