"""The rules for a name's first results: adoption of its records, and the wait for a primary.

See `guard.md` 3.3.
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

    __slots__ = ("_began_mono", "_desired_sets", "_first_read_rrsets", "_wait_until_mono")

    def __init__(self, began_mono: float) -> None:
        self._began_mono = began_mono
        # The RRsets that were desired while the health of every endpoint was known.
        self._desired_sets: set[frozenset[str]] = set()
        self._first_read_rrsets: Collection[frozenset[str]] | None = None
        # When the wait for a preferred endpoint ends; infinite if it has not begun.
        self._wait_until_mono = math.inf

    def record(self, lb: SelectionInput, choice: DesiredAddresses, health: BalancerHealth) -> None:
        """Remember the first read of the name, and ``choice`` if all health states are known.

        Also remember what would be desired without the failures during this history, because
        they may have happened before the last address had its first result.
        """
        if self._first_read_rrsets is None and lb.dns_addrs is not None:
            self._first_read_rrsets = _split_by_rtype(lb.dns_addrs)
            # Only the leader runs discovery, so time that was spent as a follower does not count.
            self._wait_until_mono = math.inf
        # `up-after` does not apply to an address that is in DNS, which adoption assumes.
        rising_addrs = {c.address for c in lb.candidates if c.up_after_s}
        if any(c.state == "unknown" and c.address not in rising_addrs for c in lb.candidates):
            return
        self._record_desired(_desired_with_healthy(lb, rising_addrs) if rising_addrs else choice)
        down_addrs = {c.address for c in lb.candidates if c.state == "unhealthy"}
        if down_addrs and (newly_failed_ips := down_addrs & health.working_after(self._began_mono)):
            self._record_desired(_desired_with_healthy(lb, rising_addrs | newly_failed_ips))

    def _record_desired(self, selection: DesiredAddresses) -> None:
        if len(self._desired_sets) < _DESIRED_SETS_MAX and not selection.mirrors_dns:
            self._desired_sets.update(_split_by_rtype(selection.addresses))

    def was_desired(self, values: Collection[str]) -> bool:
        """Return whether an RRset is unchanged since its first read, and has been desired."""
        value_set = frozenset(values)
        return value_set in (self._first_read_rrsets or ()) and value_set in self._desired_sets

    def wait_deadline_mono(self, now_mono: float) -> float:
        """Return when the wait for a preferred endpoint ends; it begins at the first call."""
        self._wait_until_mono = min(self._wait_until_mono, now_mono + PRIMARY_WAIT_S)
        return self._wait_until_mono


def wait_for_primary(
    lb: SelectionInput,
    selection: DesiredAddresses,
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

    A primary whose IPv6 addresses are published first also stays while its new IPv4 address waits
    for `up-after`.
    """
    primaries = [address for address, priority in pending.items() if priority < lb.healthy_priority]
    if selection.mirrors_dns or not primaries:
        return selection
    unchanged = DesiredAddresses(lb.dns_addrs or (), "unknown")
    unchanged = unchanged.because(Why.AWAITING_PRIMARY, primaries)
    if _is_skipped_for_a_moment(lb, primaries):
        return unchanged
    if first_publication is not None and not any(c.is_in_dns for c in lb.candidates):
        until_mono = first_publication.wait_deadline_mono(context.now.mono)
    elif {c.address for c in lb.candidates if c.state == "unhealthy"} >= set(lb.dns_addrs or ()):
        until_mono = context.started_mono + PRIMARY_WAIT_S
    else:
        return selection
    if context.now.mono >= until_mono:
        return selection
    context.schedule_evaluation(until_mono)
    return unchanged


def _is_skipped_for_a_moment(lb: SelectionInput, pending_addresses: Collection[str]) -> bool:
    """Return whether DNS has only healthy, skipped addresses, and an IPv4 one is about to join."""
    healthy = {c.address for c in lb.candidates if c.state == "healthy"}
    if not lb.dns_addrs or not healthy.intersection(lb.skipped_ips()).issuperset(lb.dns_addrs):
        return False
    return any(c.is_ipv4 and c.up_after_s and c.address in pending_addresses for c in lb.candidates)


def _desired_with_healthy(lb: SelectionInput, addresses: Collection[str]) -> DesiredAddresses:
    """Return what would be desired if ``addresses`` were healthy too."""
    candidates = [
        c._replace(state="healthy") if c.address in addresses else c for c in lb.candidates
    ]
    return choose_addresses(SelectionInput(lb.policy, candidates, lb.dns_addrs, lb.history))


def _split_by_rtype(addresses: Collection[str]) -> list[frozenset[str]]:
    rtypes = {rtype_of(address) for address in addresses}
    return [frozenset(a for a in addresses if rtype_of(a) == rtype) for rtype in rtypes]
