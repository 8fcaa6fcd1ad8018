"""Tells from the simulated world whether a declared name has been in service.

One that has not raises a warning at most. Between the two certainties, either alert is accepted.
Row: "a declared name has never been in service".
"""

from collections.abc import Callable

from tests.generated.ground_truth import ProviderCopy
from tests.generated.oracle import Oracle


class ServiceHistory:
    def __init__(self, oracle: Oracle, monitored_from: Callable[[ProviderCopy], float]) -> None:
        self._oracle = oracle
        self._monitored_from = monitored_from
        self._possibly_served: set[str] = set()
        # By name and the time of its declaration, because a deleted name can be declared again.
        self._had_records: dict[tuple[str, float], bool] = {}
        self._certainly_served: set[tuple[str, float]] = set()
        self._first_keys: dict[str, tuple[str, float]] = {}
        self._ever_served: set[str] = set()

    def update(self, copy: ProviderCopy) -> None:
        if not copy.name.is_discovered:
            return
        oracle = self._oracle
        truth = oracle.ground_truth
        now = truth.now()
        fqdn = copy.name.fqdn
        key = (fqdn, copy.balancer.added_at)
        values = oracle.served_values(copy)[0]
        had_records = self._had_records.setdefault(key, bool(values))
        may_pass = any(
            entry.override_kind or truth.majority_result(copy.name.check, entry.server)
            for entry in copy.balancer.entries_by_server.values()
        )
        if had_records or may_pass or oracle.history(copy).notice_deadlines_by_address:
            self._possibly_served.add(fqdn)
        required_from = oracle.bounds_by_fqdn[fqdn].required_from
        healthy_values = {value for value, since in required_from.items() if since <= now}
        read_at = max(
            self._monitored_from(copy),
            oracle.writable_from(copy, is_urgent=False),
            oracle.obstacle_tracker.exemptions_by_copy[copy].blocked_until,
        )
        is_written = oracle.history(copy).written_at >= copy.balancer.added_at
        has_seen_zone = oracle.is_running and (is_written or now > read_at)
        # dnslb may have published the records of an earlier declaration before it was healthy.
        is_first = self._first_keys.setdefault(fqdn, key) == key
        had_service = had_records and (is_first or fqdn in self._ever_served)
        if has_seen_zone and (had_service or healthy_values):
            self._certainly_served.add(key)
            self._ever_served.add(fqdn)

    def must_page(self, copy: ProviderCopy) -> bool:
        """Return whether the guarantee certainly covers a name."""
        key = (copy.name.fqdn, copy.balancer.added_at)
        return not copy.name.is_discovered or key in self._certainly_served

    def must_not_page(self, copy: ProviderCopy) -> bool:
        """Return whether a name is declared, and has certainly had neither records nor health."""
        return copy.name.is_discovered and copy.name.fqdn not in self._possibly_served
