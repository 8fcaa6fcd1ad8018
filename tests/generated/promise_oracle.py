"""Judges the README's guarantee only by the servers, the DNS answers and the pager.

Clients may get a failed address for a limited time in all, until its server recovers. After that, a
page must be open. Nothing inside dnslb is an excuse, so this knows no leaders, retries or alerts.
The same limit applies to an IPv4-only client that gets no address at all. The rule is ``unpaged``.

The time does not run while too few agents can confirm a failure (`unconfirmed_hangs.py`).
"""

from collections import Counter

from tests.generated.ground_truth import GroundTruth, ProviderCopy, ServerEntry
from tests.generated.oracle import ServedLookup, Violation
from tests.generated.pages import Message, words_of
from tests.generated.scenario import record_type
from tests.generated.unconfirmed_hangs import is_unconfirmed_hang

BUDGET_S = 30 + 20 + 30
"""The manual's limits: for the withdrawal, for all leader changes, and for the page."""
SAME_CAUSE_S = 60
RESOLVE_S = 60
"""After a recovery of this length, a failure is a new outage."""


class PromiseOracle:
    def __init__(self, truth: GroundTruth, served: ServedLookup, patience_s: float) -> None:
        self._truth = truth
        self._served = served
        self._patience_s = patience_s
        self._judged_at = 0.0
        self._unpaged_s = Counter[tuple[str, str]]()
        # When each address began to fail. Failing in another way does not start a new outage.
        self._failed_at: dict[tuple[str, str], float] = {}
        # The last page that reported each address while clients got it, and when they last did.
        self._last_pages: dict[tuple[str, str], tuple[str, float]] = {}
        self._served_keys: set[str] = set()
        # When the IPv4-only client last got an address for each name.
        self._ipv4_served_at: dict[str, float] = {}

    def judge(self, *, is_running: bool) -> None:
        """Call this every second, and after each step."""
        truth = self._truth
        elapsed_s = truth.now() - self._judged_at
        self._judged_at = truth.now()
        can_page = is_running and not truth.receiver_fault
        exposed = {copy: self._exposed_entries(copy) for copy in truth.copies_by_key.values()}
        name_counts = Counter(entry.value for entries in exposed.values() for entry in entries)
        for copy, exposed_entries in exposed.items():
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
            for entry in exposed_entries:
                if is_unconfirmed_hang(truth, copy.balancer, entry.value):
                    continue
                is_alone = name_counts[entry.value] == 1
                is_paged = self._follow_pages(copy, entry.value, is_alone=is_alone)
                if can_page and not is_paged:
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
            if not self._pages_for(copy, self._ipv4_served_at[copy.key]):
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

    def _follow_pages(self, copy: ProviderCopy, value: str, *, is_alone: bool) -> bool:
        """Note which page stands for a failed address in DNS, and return whether any does.

        "An outage that flaps stays one incident", unless a name "recovers and then fails again
        alone" (`docs/reference/notifications.md`). Its page may have had too many names to list.
        """
        now = self._truth.now()
        key = (copy.key, value)
        pages = self._pages_for(copy, self._failed_at[key])
        if key in self._last_pages and not is_alone:
            page_id, exposed_at = self._last_pages[key]
            if now - exposed_at < RESOLVE_S:
                pages += [page for _, page in self._open_pages() if page["id"] == page_id]
        for page in pages:
            if value in words_of(page["text"]):
                self._last_pages[key] = (page["id"], now)
        return bool(pages)

    def _pages_for(self, copy: ProviderCopy, failed_at: float) -> list[Message]:
        """Return the open pages, except older ones about the outage of other names."""
        return [
            message
            for sent_at, message in self._open_pages()
            if not message["title"].startswith("outage ")
            or copy.name.fqdn in message["text"]
            or sent_at > failed_at - SAME_CAUSE_S
        ]

    def _open_pages(self) -> list[tuple[float, Message]]:
        """Return the latest message of each open page, and when it was sent."""
        latest = {message["id"]: (at, message) for at, message in self._truth.notifications}
        return [
            (sent_at, message)
            for sent_at, message in latest.values()
            if (message["state"], message["severity"]) == ("firing", "critical")
        ]
