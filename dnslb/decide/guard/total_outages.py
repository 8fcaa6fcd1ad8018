"""Tracks the load balancers whose addresses have all failed (`safety.md` 4.9)."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from dnslb.model.current_time import Now
from dnslb.model.state.stored_state import Member

REPUBLISH_WINDOW_S = 600.0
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
        failures = self._failed_addresses.get(member[0])
        return failures is not None and member[1] in failures.addresses

    def record_withdrawal(self, member: Member, mono: float) -> None:
        """Record when an address was withdrawn as unhealthy; that time is kept until it
        recovers.
        """
        lb, address = member
        failures = self._failed_addresses.setdefault(lb, FailedAddresses())
        if address not in failures.addresses:
            failures.addresses[address] = mono
            self._oldest_mono = min(self._oldest_mono, mono)
            self.version += 1

    def record_recovered(self, lb: str, healthy_addresses: Collection[str]) -> None:
        """Forget the withdrawals of the addresses that are healthy again."""
        if (failures := self._failed_addresses.get(lb)) is None:
            return
        for address in failures.addresses.keys() & healthy_addresses:
            del failures.addresses[address]
            self.version += 1
        self._drop_empty(lb, failures)

    def begin_total_outage(self, lb: str, mono: float) -> float:
        """Record that all addresses of a load balancer are down, and return when that began."""
        failures = self._failed_addresses.setdefault(lb, FailedAddresses())
        if failures.down_since is None:
            failures.down_since = mono
            self.version += 1
        return failures.down_since

    def end_total_outage(self, lb: str) -> None:
        """End a load balancer's total outage, once its addresses have had time to recover."""
        if (entry := self._failed_addresses.get(lb)) is not None and entry.down_since is not None:
            entry.down_since = None
            self.version += 1
            self._drop_empty(lb, entry)

    def forget(self, member: Member) -> None:
        """Forget an address's withdrawal, so that a total outage does not publish it again."""
        self.record_recovered(member[0], (member[1],))

    def awaiting_failback(self, lb: str) -> Collection[str]:
        """Return the load balancer's addresses that need manual failback (`safety.md` 4.12)."""
        return self._awaiting_failback.get(lb, ())

    def require_failback(self, lb: str, addresses: Collection[str]) -> None:
        """Require manual failback for these addresses, which are being withdrawn for failing."""
        if new_addresses := set(addresses).difference(self.awaiting_failback(lb)):
            self._awaiting_failback.setdefault(lb, set()).update(new_addresses)
            self.version += 1

    def allow_failback(self, lb: str, addresses: Collection[str]) -> None:
        """Stop requiring manual failback for these addresses."""
        if (pending := self._awaiting_failback.get(lb)) and not pending.isdisjoint(addresses):
            self.version += 1
            if remainder := pending.difference(addresses):
                self._awaiting_failback[lb] = remainder
            else:
                del self._awaiting_failback[lb]

    def retain_only(self, lbs: Collection[str]) -> None:
        """Forget all load balancers except those in ``lbs``."""
        for by_lb in (self._failed_addresses, self._awaiting_failback):
            for lb in by_lb.keys() - lbs:
                del by_lb[lb]

    def _drop_empty(self, lb: str, failures: FailedAddresses) -> None:
        if failures.down_since is None and not failures.addresses:
            del self._failed_addresses[lb]

    def to_stored(self, now: Now) -> dict[Member, float]:
        """Return, for the state store, the seconds since each address was withdrawn as unhealthy.

        The result also has the age of each load balancer's total outage. Entries older than
        `REPUBLISH_WINDOW_S` are dropped.
        """
        mono = now.mono
        if self._oldest_mono < mono - REPUBLISH_WINDOW_S:
            self._drop_older(mono - REPUBLISH_WINDOW_S)
        ages: dict[Member, float] = {}
        # Keep this loop cheap: it runs for every commit, with up to ten thousand entries.
        for lb, failures in self._failed_addresses.items():
            if failures.down_since is not None:
                ages[lb, _WHOLE_BALANCER_KEY] = max(0.0, mono - failures.down_since)
            for address, failed_mono in failures.addresses.items():
                ages[lb, address] = mono - failed_mono if failed_mono < mono else 0.0
        return ages

    @property
    def all_awaiting_failback(self) -> frozenset[Member]:
        return frozenset((lb, a) for lb, hosts in self._awaiting_failback.items() for a in hosts)

    def restore_awaiting_failback(self, members: Collection[Member]) -> None:
        self._awaiting_failback = {}
        for lb, address in members:
            self._awaiting_failback.setdefault(lb, set()).add(address)

    def _drop_older(self, since_mono: float) -> None:
        self._oldest_mono = math.inf
        for lb, entry in list(self._failed_addresses.items()):
            if entry.down_since is None:
                entry.addresses = {a: at for a, at in entry.addresses.items() if at >= since_mono}
                self._drop_empty(lb, entry)
            self._oldest_mono = min([self._oldest_mono, *entry.addresses.values()])

    def restore(self, ages: Mapping[Member, float], snapshot_age_s: float, now: Now) -> None:
        """Replace all tracked withdrawals and total outages with those in ``ages``.

        ``ages`` is a result of `to_stored` that was computed ``snapshot_age_s`` seconds ago.
        """
        self._failed_addresses, self._oldest_mono = {}, -math.inf
        for (lb, address), age_s in ages.items():
            failures = self._failed_addresses.setdefault(lb, FailedAddresses())
            failed_mono = now.mono - age_s - snapshot_age_s
            if address == _WHOLE_BALANCER_KEY:
                failures.down_since = failed_mono
            else:
                failures.addresses[address] = failed_mono
