"""Estimates by how much the largest failover enlarges the stored state (`leadership.md` 3.12)."""

from collections.abc import Iterable

from dnslb.model.balancers.loadbalancer import LoadBalancer

_COMMON_BYTES = 64 * 1024
"""Room for what does not depend on the names, such as the operator's commands."""
_FAILURE_ROWS_BYTES = 60 * 1024
"""Room for the times in `State.failures`, which has at most 250 rows of 245 bytes plus a key."""


def failover_bytes_max(lbs: Iterable[LoadBalancer]) -> int:
    """Return an upper bound of what is stored, as JSON, when all addresses fail and flap."""
    total_bytes = _COMMON_BYTES + _FAILURE_ROWS_BYTES
    for lb in lbs:
        # An incident, a held change, and the RRset of another address family.
        total_bytes += 5 * len(lb.name) + 600
        for address in (*lb.addresses, *lb.policy.fallback):
            # Five rows have the name and the address: the guard's window, withdrawals, flaps and
            # failbacks, and the failure. Eight lists have the address: intended, four earlier
            # writes, withdrawn, the hold and its reason. The rest is ages and punctuation.
            total_bytes += 5 * len(lb.name) + 13 * len(address) + 200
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
