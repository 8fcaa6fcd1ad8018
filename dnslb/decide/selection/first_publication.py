"""Lets a name wait for the first result of its primary (`guard.md` 3.3)."""

import math
from collections.abc import Collection, Mapping

from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.inputs import SelectionInput
from dnslb.decide.selection.result import DesiredAddresses, RuleEffect

PRIMARY_WAIT_S = 10.0
"""The longest time for which a name waits for the first health state of a preferred endpoint."""


class FirstPublication:
    """The wait of one name for its primary, from startup until dnslb owns addresses there."""

    __slots__ = ("_is_read", "_wait_until_mono")

    def __init__(self) -> None:
        self._is_read = False
        # When the wait for a preferred endpoint ends; infinite if it has not begun.
        self._wait_until_mono = math.inf

    def memory(self) -> tuple[object, ...]:
        return self._is_read, self._wait_until_mono

    def note_read(self) -> None:
        """Record that the name's records are known. The first time, the wait starts again."""
        if not self._is_read:
            self._is_read = True
            # Only the leader runs discovery, so time that was spent as a follower does not count.
            self._wait_until_mono = math.inf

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
    unchanged = unchanged.because(RuleEffect.AWAITING_PRIMARY, primaries)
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
