"""Tracks the load balancers whose addresses have all failed (`safety.md` 4.9)."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from dnslb.model.current_time import Now
from dnslb.model.state.stored_state import Member

REPUBLISH_S_MAX = 600.0
"""An address that was withdrawn at most this many seconds before all addresses of its load balancer
were down counts as part of that total outage.
"""
RECOVERY_GRACE_S = 10.0
"""The grace period, in addition to `up-after`, for other addresses to recover after a total outage.

It starts when the first address recovers.
"""
_WHOLE_BALANCER_KEY = ""
"""The stored state maps (load balancer, address) to a failure time.

This placeholder address marks the entry for the time at which all addresses of the load balancer
were down.
"""


@dataclass(slots=True)
class FailedAddresses:
    """The failed addresses of one load balancer, and the start of its total outage."""

    addresses: dict[str, float] = field(default_factory=dict)
    """For each address that was withdrawn as unhealthy and has not recovered, the monotonic time of
    its withdrawal.
    """
    down_since: float | None = None
    """The time at which all addresses were found to be down, or None.

    It is cleared when the grace period after the first recovery ends; see `RECOVERY_GRACE_S`.
    """


class OutageTracker:
    """Tracks the addresses withdrawn as unhealthy, and the load balancers that are entirely down.

    When all addresses are down, the recently withdrawn ones are published again. Withdrawing them a
    second time only undoes that, and needs no approval (`safety.md` 4.9). This state is stored with
    the withdrawal guard's.
    """

    def __init__(self) -> None:
        self._failed_addresses: dict[str, FailedAddresses] = {}
        # The addresses of each load balancer that need manual failback.
        self._awaiting_failback: dict[str, set[str]] = {}
        self._oldest_mono = math.inf
        # Incremented on each change that must be stored.
        self.version = 0

    def __bool__(self) -> bool:
        return bool(self._failed_addresses)

    def failures_of(self, lb: str) -> FailedAddresses | None:
        return self._failed_addresses.get(lb)

    def was_withdrawn_for_failure(self, member: Member) -> bool:
        """Return whether an address was withdrawn for failing and has not recovered."""
        failed = self._failed_addresses.get(member[0])
        return failed is not None and member[1] in failed.addresses

    def record_withdrawal(self, member: Member, mono: float) -> None:
        """Record when an address was withdrawn as unhealthy; that time is kept until it
        recovers.
        """
        lb, address = member
        failed = self._failed_addresses.setdefault(lb, FailedAddresses())
        if address not in failed.addresses:
            failed.addresses[address] = mono
            self._oldest_mono = min(self._oldest_mono, mono)
            self.version += 1

    def record_recovered(self, lb: str, healthy: Collection[str]) -> None:
        """Forget the withdrawals of the addresses that are healthy again."""
        if (failed := self._failed_addresses.get(lb)) is None:
            return
        for address in failed.addresses.keys() & healthy:
            del failed.addresses[address]
            self.version += 1
        self._drop_empty(lb, failed)

    def begin_total_outage(self, lb: str, mono: float) -> float:
        """Record that all addresses of a load balancer are down, and return when that began."""
        failed = self._failed_addresses.setdefault(lb, FailedAddresses())
        if failed.down_since is None:
            failed.down_since = mono
            self.version += 1
        return failed.down_since

    def end_total_outage(self, lb: str) -> None:
        """End a load balancer's total outage, once its addresses have had time to recover."""
        if (failed := self._failed_addresses.get(lb)) is not None and failed.down_since is not None:
            failed.down_since = None
            self.version += 1
            self._drop_empty(lb, failed)

    def forget(self, member: Member) -> None:
        """Forget an address's withdrawal, so that a total outage does not publish it again."""
        self.record_recovered(member[0], (member[1],))

    def awaiting_failback(self, lb: str) -> Collection[str]:
        """Return the load balancer's addresses that need manual failback (`safety.md` 4.12)."""
        return self._awaiting_failback.get(lb, ())

    def require_failback(self, lb: str, addresses: Collection[str]) -> None:
        """Require manual failback for these addresses, which are being withdrawn for failing."""
        if new := set(addresses).difference(self.awaiting_failback(lb)):
            self._awaiting_failback.setdefault(lb, set()).update(new)
            self.version += 1

    def allow_failback(self, lb: str, addresses: Collection[str]) -> None:
        """Stop requiring manual failback for these addresses."""
        if (awaiting := self._awaiting_failback.get(lb)) and not awaiting.isdisjoint(addresses):
            self.version += 1
            if left := awaiting.difference(addresses):
                self._awaiting_failback[lb] = left
            else:
                del self._awaiting_failback[lb]

    def retain_only(self, lbs: Collection[str]) -> None:
        """Forget all load balancers except those in ``lbs``."""
        for known in (self._failed_addresses, self._awaiting_failback):
            for lb in known.keys() - lbs:
                del known[lb]

    def _drop_empty(self, lb: str, failed: FailedAddresses) -> None:
        if failed.down_since is None and not failed.addresses:
            del self._failed_addresses[lb]

    def to_stored(self, now: Now) -> dict[Member, float]:
        """Return, for the state store, the seconds since each address was withdrawn as unhealthy.

        The result also has the age of each load balancer's total outage. Entries older than
        `REPUBLISH_S_MAX` are dropped.
        """
        mono = now.mono
        if self._oldest_mono < mono - REPUBLISH_S_MAX:
            self._drop_older(mono - REPUBLISH_S_MAX)
        memory: dict[Member, float] = {}
        # Keep this loop cheap: it runs for every commit, with up to ten thousand entries.
        for lb, failed in self._failed_addresses.items():
            if failed.down_since is not None:
                memory[lb, _WHOLE_BALANCER_KEY] = max(0.0, mono - failed.down_since)
            for address, at in failed.addresses.items():
                memory[lb, address] = mono - at if at < mono else 0.0
        return memory

    @property
    def all_awaiting_failback(self) -> frozenset[Member]:
        return frozenset((lb, a) for lb, some in self._awaiting_failback.items() for a in some)

    def restore_awaiting_failback(self, members: Collection[Member]) -> None:
        self._awaiting_failback = {}
        for lb, address in members:
            self._awaiting_failback.setdefault(lb, set()).add(address)

    def _drop_older(self, since_mono: float) -> None:
        self._oldest_mono = math.inf
        for lb, failed in list(self._failed_addresses.items()):
            if failed.down_since is None:
                failed.addresses = {a: at for a, at in failed.addresses.items() if at >= since_mono}
                self._drop_empty(lb, failed)
            self._oldest_mono = min([self._oldest_mono, *failed.addresses.values()])

    def restore(self, memory: Mapping[Member, float], older_s: float, now: Now) -> None:
        """Replace all tracked withdrawals and total outages with those in ``memory``.

        ``memory`` is a result of `to_stored` that was computed ``older_s`` seconds ago.
        """
        self._failed_addresses, self._oldest_mono = {}, -math.inf
        for (lb, address), age_s in memory.items():
            failed = self._failed_addresses.setdefault(lb, FailedAddresses())
            at = now.mono - age_s - older_s
            if address == _WHOLE_BALANCER_KEY:
                failed.down_since = at
            else:
                failed.addresses[address] = at
