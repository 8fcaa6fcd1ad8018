"""Judges the README's guarantee only by the servers, the DNS answers and the pager.

Clients may get a failed address for a limited time in all, until its server recovers. After that, a
page must be open. Nothing inside dnslb is an excuse, so this knows no leaders, retries or alerts.
The same limit applies to an IPv4-only client that gets no address at all. The rule is ``unpaged``.
"""

from collections import Counter

from tests.generated.ground_truth import GroundTruth, ProviderCopy, ServerEntry
from tests.generated.oracle import ServedLookup, Violation
from tests.generated.scenario import record_type

BUDGET_S = 30 + 20 + 30
"""The manual's limits: for the withdrawal, for all leader changes, and for the page."""
SAME_CAUSE_S = 60


class PromiseOracle:
    def __init__(self, truth: GroundTruth, served: ServedLookup, patience_s: float) -> None:
        self._truth = truth
        self._served = served
        self._patience_s = patience_s
        self._judged_at = 0.0
        self._unpaged_s = Counter[tuple[str, str]]()
        # When each address began to fail. Failing in another way does not start a new outage.
        self._failed_at: dict[tuple[str, str], float] = {}
        self._served_keys: set[str] = set()
        # When the IPv4-only client last got an address for each name.
        self._ipv4_served_at: dict[str, float] = {}

    def judge(self, *, is_running: bool) -> None:
        """Call this every second, and after each step."""
        truth = self._truth
        elapsed_s = truth.now() - self._judged_at
        self._judged_at = truth.now()
        can_page = is_running and not truth.receiver_fault
        for copy in truth.copies_by_key.values():
            name = copy.name
            for entry in copy.balancer.listed_entries:
                is_up = truth.majority_result(name.check, entry.server)
                if is_up:
                    del self._unpaged_s[copy.key, entry.value]
                    self._failed_at.pop((copy.key, entry.value), None)
                elif is_up is False:
                    changed_at = truth.servers[entry.server].changed_at
                    self._failed_at.setdefault((copy.key, entry.value), changed_at)
            budget_s = BUDGET_S + name.down_after + 3 * (name.interval or 1) + self._patience_s
            for entry in self._exposed_entries(copy):
                if can_page and not self._is_paged(copy, self._failed_at[copy.key, entry.value]):
                    self._unpaged_s[copy.key, entry.value] += elapsed_s
                if self._unpaged_s[copy.key, entry.value] > budget_s:
                    text = f"got the failed {entry.value} for {budget_s:.0f} s without a page"
                    raise Violation("unpaged", f"clients of {copy.key} {text}")
            self._judge_ipv4_client(copy, elapsed_s if can_page else 0, budget_s)

    def _judge_ipv4_client(self, copy: ProviderCopy, elapsed_s: float, budget_s: float) -> None:
        """Limit the unpaged time in which a name that had an A record has only AAAA records."""
        answer, _ = self._served(copy.name.fqdn, copy.provider)
        if "A" in map(record_type, answer):
            self._ipv4_served_at[copy.key] = self._truth.now()
            del self._unpaged_s[copy.key, "A"]
        elif answer and copy.key in self._ipv4_served_at and self._promises_ipv4(copy):
            if not self._is_paged(copy, self._ipv4_served_at[copy.key]):
                self._unpaged_s[copy.key, "A"] += elapsed_s
            if self._unpaged_s[copy.key, "A"] > budget_s:
                text = f"got no address for {budget_s:.0f} s without a page"
                raise Violation("unpaged", f"IPv4 clients of {copy.key} {text}")

    def _promises_ipv4(self, copy: ProviderCopy) -> bool:
        """Return whether the primary lists IPv4, and some IPv4 address is known and undrained."""
        truth = self._truth
        entries = [entry for entry in copy.balancer.listed_entries if entry.is_ipv4]
        if truth.is_paused or copy.balancer.is_paused or all(e.priority for e in entries):
            return False
        undrained = (e for e in entries if e.override_kind != "drain" and not e.is_cordoned)
        return any(truth.majority_result(copy.name.check, e.server) is not None for e in undrained)

    def _exposed_entries(self, copy: ProviderCopy) -> list[ServerEntry]:
        """Return the failed addresses that clients get, unless the operator chose that."""
        truth = self._truth
        name = copy.name
        answer, _ = self._served(name.fqdn, copy.provider)
        entries = copy.balancer.listed_entries
        is_up = {e.value: truth.majority_result(name.check, e.server) for e in entries}
        # The guarantee omits a declared name that has had neither health nor records.
        if any(is_up.values()) or not name.is_discovered or name.existing != "none":
            self._served_keys.add(copy.key)
        if truth.is_paused or copy.balancer.is_paused or copy.key not in self._served_keys:
            return []
        failed = [e for e in entries if e.value in answer and is_up[e.value] is False]
        failed = [entry for entry in failed if entry.override_kind != "force-up"]
        has_spare = any(is_up[e.value] and not (e.override_kind or e.is_cordoned) for e in entries)
        may_shrink = has_spare and len(answer) > name.min_published
        if may_shrink or len(failed) == len(answer):
            return failed
        failed_ipv4 = [entry for entry in failed if entry.is_ipv4]
        has_ipv4_spare = any(is_up[e.value] for e in entries if e.is_ipv4)
        is_record_down = len(failed_ipv4) == [*map(record_type, answer)].count("A")
        return failed_ipv4 if is_record_down and not has_ipv4_spare else []

    def _is_paged(self, copy: ProviderCopy, failed_at: float) -> bool:
        """Accept any open page, except an older one about the outage of other names."""
        latest = {message["id"]: (at, message) for at, message in self._truth.notifications}
        return any(
            not message["title"].startswith("outage ")
            or copy.name.fqdn in message["text"]
            or sent_at > failed_at - SAME_CAUSE_S
            for sent_at, message in latest.values()
            if (message["state"], message["severity"]) == ("firing", "critical")
        )
