"""Judges names that stay up, but are short of working servers.

- ``silent``: servers that all keep failing in turn cause a page, and failures that leave a name one
  server, or fewer than half, cause a message.
- ``missing``: flap damping keeps none of the servers that fail in turn out of DNS.

Only undisturbed stretches count, because a new process begins to count again.
"""

from dataclasses import dataclass, field
from itertools import combinations

from tests.generated.ground_truth import LONG_AGO, Balancer
from tests.generated.oracle import Oracle, Violation

FAILURES_IN_TURN = 6
FLAP_S = 300
"""The limits in the manual. Failures within ``FLAP_S`` are also within the page's ten minutes."""
MESSAGE_S = 120
"""The time for an alert to be sent, including the minute for which a warning must fire."""


@dataclass
class _Stretch:
    """What dnslb has certainly seen of one name since it was last disturbed."""

    up_servers: set[int] = field(default_factory=set)
    failure_times_by_server: dict[int, list[float]] = field(default_factory=dict)
    due_at_by_severity: dict[str, float] = field(default_factory=dict)


class CapacityOracle:
    def __init__(self, oracle: Oracle) -> None:
        self._oracle = oracle
        self._truth = oracle.ground_truth
        self._stretches: dict[str, _Stretch] = {}

    def judge(self) -> None:
        """Call this after each `Oracle.judge`."""
        now = self._truth.now()
        expectations = self._oracle.expectations
        stretches = {}
        undamped_from = {}
        for fqdn, balancer in self._truth.balancers_by_name.items():
            if not self._is_undisturbed(balancer):
                continue
            stretch = stretches[fqdn] = self._stretches.get(fqdn) or _Stretch()
            self._count_failures(balancer, stretch)
            if self._do_all_keep_failing(balancer, stretch):
                pairs = combinations(stretch.failure_times_by_server.values(), 2)
                are_in_turn = [_fails_amid(a, b) and _fails_amid(b, a) for a, b in pairs]
                if all(are_in_turn):
                    undamped_from[fqdn] = expectations.undamped_from.get(fqdn, now)
                if any(are_in_turn):
                    stretch.due_at_by_severity.setdefault("critical", now + MESSAGE_S)
            if self._is_short_of_servers(balancer):
                stretch.due_at_by_severity.setdefault("warning", now + MESSAGE_S)
            else:
                stretch.due_at_by_severity.pop("warning", None)
            self._require_messages(fqdn, stretch)
        self._stretches = stretches
        expectations.undamped_from = undamped_from

    def _is_undisturbed(self, balancer: Balancer) -> bool:
        """Return whether a configured IPv4 name has no edits or overrides, and dnslb works."""
        oracle = self._oracle
        truth = self._truth
        has_fault = truth.receiver_fault or truth.outdated_member or not oracle.is_running
        if has_fault or balancer.name.is_discovered or not balancer.is_declared:
            return False
        disturbed_until = max(
            oracle.expectations.ready_from,
            oracle.expectations.member_started_at,
            oracle.handed_over_at,
            oracle.lease_lapsed_until,
            balancer.blind_spots.all.end,
        )
        return truth.now() > disturbed_until + 1 and all(
            entry.is_ipv4
            and max(entry.listing_changed_at, entry.override_changed_at, entry.cordon_changed_at)
            == LONG_AGO
            for entry in balancer.entries_by_server.values()
        )

    def _count_failures(self, balancer: Balancer, stretch: _Stretch) -> None:
        now = self._truth.now()
        expectations = self._oracle.expectations
        for server, entry in balancer.entries_by_server.items():
            if server not in stretch.up_servers:
                if expectations.usable_from(balancer, entry, is_damped=False) <= now:
                    stretch.up_servers.add(server)
            elif expectations.unusable_from(balancer, entry) <= now:
                stretch.up_servers.remove(server)
                failed_at = self._truth.servers[server].changed_at
                stretch.failure_times_by_server.setdefault(server, []).append(failed_at)

    def _do_all_keep_failing(self, balancer: Balancer, stretch: _Stretch) -> bool:
        since = self._truth.now() - FLAP_S
        times_by_server = stretch.failure_times_by_server
        return len(times_by_server) == len(balancer.entries_by_server) > 1 and all(
            sum(at > since for at in times) >= FAILURES_IN_TURN
            for times in times_by_server.values()
        )

    def _is_short_of_servers(self, balancer: Balancer) -> bool:
        now = self._truth.now()
        down_from = self._oracle.bounds_by_fqdn[balancer.name.fqdn].down_from
        failed_count = sum(
            down_from.get(entry.value, now) < now
            for entry in balancer.listed_entries
            if balancer.trusted_from(entry) < now
        )
        other_count = len(balancer.listed_entries) - failed_count
        return failed_count > other_count or failed_count == other_count == 1

    def _require_messages(self, fqdn: str, stretch: _Stretch) -> None:
        for severity, due_at in stretch.due_at_by_severity.items():
            sent = {message["severity"] for _, message in self._truth.notifications}
            if self._truth.now() > due_at and sent.isdisjoint({severity, "critical"}):
                text = f"{fqdn} is short of working servers, and no {severity} message was sent"
                raise Violation("silent", text)


def _fails_amid(failure_times: list[float], other_failure_times: list[float]) -> bool:
    """Return whether a server has failed between the latest failures of another."""
    first_at, *_, last_at = other_failure_times[-FAILURES_IN_TURN:]
    return any(first_at < at < last_at for at in failure_times)
