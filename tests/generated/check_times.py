"""The times that `docs/guides/health-checks.md` promises for the checks of one server."""

from collections import Counter

from tests.generated.ground_truth import Balancer, GroundTruth

FIRST_CHECK_GAP_S = 0.6
"""The time between a server's first website checks. Row: "the first round of checks"."""
FULL_SPEED_CHECKS_MAX = 10
"""Up to this many checks fail over as fast as one ("Many URL checks of one port")."""
ONE_CHECK_S, ONE_HUNG_CHECK_S = 1.5, 3
"""How long a URL check may take to confirm a result, and to confirm a hang ("Timing")."""


def _has_own_url_check(balancer: Balancer) -> bool:
    """Return whether a name has an HTTP check without `interval` that no other name shares."""
    name = balancer.name
    is_edited = any(entry.check_revision for entry in balancer.entries_by_server.values())
    is_own = name.is_discovered or (is_edited and name.source != "cname")
    return name.check in ("http", "https") and is_own and not name.interval


def _has_common_url_check(balancer: Balancer) -> bool:
    """Return whether a name has the HTTP check that all configured names of a server share."""
    name = balancer.name
    is_url = name.check in ("http", "https") and name.source != "cname"
    return is_url and not name.interval and not _has_own_url_check(balancer)


class CheckTimes:
    """The promises for the names that exist when it is created."""

    def __init__(self, truth: GroundTruth) -> None:
        self._truth = truth
        self._website_counts = Counter[int]()
        """By server. A name counts twice if it is at two providers, or has `options-path`."""
        for copy in truth.copies_by_key.values():
            if copy.balancer.uses_auto_check:
                for server in copy.balancer.entries_by_server:
                    self._website_counts[server] += 2 if copy.name.check == "bare-options" else 1
        self._url_counts = Counter(
            server
            for balancer in filter(_has_own_url_check, truth.balancers_by_name.values())
            for server in balancer.entries_by_server
        )
        common_counts = Counter(
            server
            for balancer in filter(_has_common_url_check, truth.balancers_by_name.values())
            for server in balancer.entries_by_server
        )
        # Only "a check that most names on the port share is exempt".
        self._unexempt_servers = {s for s, n in common_counts.items() if n <= self._url_counts[s]}
        self._url_counts.update(self._unexempt_servers)
        self._check_counts = self._website_counts + self._url_counts

    @property
    def first_round_s(self) -> float:
        """The time for the first check of every website, if no server hangs."""
        servers = [s for s in self._check_counts if self._website_counts[s] or self._has_many(s)]
        return max(map(self._website_interval_s, servers), default=0) / 2 * FIRST_CHECK_GAP_S

    def interval_s(self, balancer: Balancer, server: int) -> float:
        """Return the longest time between two regular checks."""
        if self._is_like_website(balancer, server):
            return balancer.name.interval or self._website_interval_s(server)
        if self.shares_requests(balancer, server):
            return self._check_counts[server]
        return balancer.name.interval or 1

    def detection_s(self, balancer: Balancer, server_id: int) -> float:
        """Return how long the checks may take to notice the server's current state."""
        server = self._truth.servers[server_id]
        interval_s = self.interval_s(balancer, server_id)
        if self._is_like_website(balancer, server_id):
            return 4 if server.state in ("refused", "timeout") else interval_s + 12
        has_failed = self._truth.majority_result(balancer.name.check, server_id) is False
        if has_failed and self.shares_requests(balancer, server_id):
            return 2 * (1 + ONE_HUNG_CHECK_S) if server.times_out else 1 + ONE_CHECK_S
        return interval_s + (ONE_HUNG_CHECK_S if server.times_out else ONE_CHECK_S)

    def _website_interval_s(self, server: int) -> float:
        return max(10, 2 * self._check_counts[server])

    def shares_requests(self, balancer: Balancer, server: int) -> bool:
        """Return whether a name's URL check takes turns with other names' checks of a server."""
        if _has_common_url_check(balancer):
            return server in self._unexempt_servers
        return self._url_counts[server] > 1 and _has_own_url_check(balancer)

    def _has_many(self, server: int) -> bool:
        return self._check_counts[server] > FULL_SPEED_CHECKS_MAX

    def _is_like_website(self, balancer: Balancer, server: int) -> bool:
        is_one_of_many = self.shares_requests(balancer, server) and self._has_many(server)
        return balancer.uses_auto_check or is_one_of_many
