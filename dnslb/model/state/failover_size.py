"""Estimates by how much the largest failover enlarges the stored state (`leadership.md` 3.12)."""

from __future__ import annotations

from collections.abc import Iterable

from dnslb.model.balancers.loadbalancer import LoadBalancer

_COMMON_BYTES = 64 * 1024
"""Room for what does not depend on the names, such as the operator's commands."""


def failover_bytes_max(lbs: Iterable[LoadBalancer]) -> int:
    """Return an upper bound of what is stored, as JSON, when all addresses fail and flap."""
    total_bytes = _COMMON_BYTES
    for lb in lbs:
        # An incident, a held change, and the RRset of another address family.
        total_bytes += 5 * len(lb.name) + 600
        for address in (*lb.addresses, *lb.policy.fallback):
            # Rows in the guard's window, withdrawals, flaps and failbacks, its failure time, and
            # the RRset's lists of intended, earlier and withdrawn addresses.
            total_bytes += 5 * len(lb.name) + 10 * len(address) + 300
    return total_bytes


class FailoverSize:
    """`failover_bytes_max` of the current load balancers, computed only when it is needed."""

    def __init__(self) -> None:
        self._lbs: tuple[LoadBalancer, ...] = ()
        self._size_bytes: int | None = 0

    def configure(self, lbs: tuple[LoadBalancer, ...]) -> None:
        self._lbs = lbs
        self._size_bytes = None

    def bytes_max(self) -> int:
        """Return the estimate; 0 until `configure` was called."""
        if self._size_bytes is None:
            self._size_bytes = failover_bytes_max(self._lbs)
        return self._size_bytes
