"""Learns from a sample of a server's pages that the application behind its open port has failed.

An *outage* begins when `OUTAGE_COUNT` of the last `SAMPLE_COUNT` healthy pages have failed, and
neither a retry nor a failed page has passed meanwhile. A *sweep* then checks the other healthy
pages, until `SAMPLE_COUNT` pass in a row.

That takes minutes if the application hangs. So once another server has passed `CONTRAST_COUNT` of
the failed pages, the pages that are up there are *presumed* down here, until their own check has a
result. Without such a server, the sites or their database are at fault, and a withdrawal would help
nobody. `dnslb.decide.selection.presumptions` decides whether a presumption counts for a name.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Sequence

from dnslb.model.balancers.auto_checks import CONTRAST_COUNT, OUTAGE_COUNT, SAMPLE_COUNT
from dnslb.model.votes.health import UP
from dnslb.sources.prober.scheduling.check_queue import Lane
from dnslb.sources.prober.scheduling.probe import NEVER, Probe

_FAILURES_KEPT = 100
"""More than a sample, because the checks of the other servers may lag behind."""


class OutageDetector:
    """Follows the results of the pages of one `CheckGroup` that were up."""

    def __init__(self) -> None:
        self.sweep: Lane = {}
        """The pages that remain to be checked. The server's `CheckQueue` takes them out."""
        self.pages: Sequence[Probe] = ()
        # The latest results: the page if it went down, and None if it passed.
        self._results: deque[Probe | None] = deque(maxlen=SAMPLE_COUNT)
        # The latest pages that failed in the current outage; empty if there is no outage.
        self._failed_pages: deque[Probe] = deque(maxlen=_FAILURES_KEPT)
        # When the current outage was detected.
        self._detected_at = NEVER
        # The other servers whose pages have been presumed down here during this outage.
        self._working_hosts: set[str] = set()

    def end_outage(self) -> None:
        """Start counting again, because the server responds. The sweep continues."""
        self._results.clear()
        self._failed_pages.clear()
        self._working_hosts.clear()

    def record_pass(self, *, is_retry: bool) -> None:
        if is_retry:
            self._results.clear()  # A server that passes a retry is unstable, not down.
            return
        self._results.append(None)
        if self._results.count(None) < SAMPLE_COUNT:
            return
        for page in [page for page in self.sweep if not page.vote.is_presumed_down]:
            del self.sweep[page]
        if self._failed_pages and not self.sweep:
            self.end_outage()

    def record_failure(self, page: Probe, now: float) -> list[Probe]:
        """Count a page that went down, and return the pages that this attributes to an outage."""
        self._results.append(page)
        if self._failed_pages:
            new_pages = [page]
        elif self._are_most_failing:
            new_pages = list(filter(None, self._results))
            self._detected_at = now
        else:
            return []
        if not self._failed_pages or (self._are_most_failing and not self.sweep):
            self._add_to_sweep(self._unchecked_pages())
        self._failed_pages.extend(new_pages)
        return new_pages

    def presume_failures(self, now: float) -> list[Probe]:
        """After a failure, presume the pages down that a working server has, and return them."""
        if not self._are_most_failing:
            return []
        new_hosts = self._hosts_passing_failed_pages() - self._working_hosts
        if not new_hosts:
            return []
        self._working_hosts |= new_hosts
        presumed_pages = [
            page
            for page in self._unchecked_pages()
            if any(
                s.monitor.host in new_hosts and s.vote.reported_value == UP for s in page.siblings
            )
        ]
        for page in presumed_pages:
            page.vote.presume_failure(now)
        self._add_to_sweep(presumed_pages)
        return presumed_pages

    @property
    def _are_most_failing(self) -> bool:
        return len(self._results) - self._results.count(None) >= OUTAGE_COUNT

    def _hosts_passing_failed_pages(self) -> set[str]:
        pass_counts = Counter(
            sibling.monitor.host
            for page in self._failed_pages
            for sibling in page.siblings
            if sibling.vote.state == "up" and sibling.vote.passed_at > page.vote.changed_at
        )
        return {host for host, count in pass_counts.items() if count >= CONTRAST_COUNT}

    def _unchecked_pages(self) -> list[Probe]:
        """Return the pages that are reported up, but have not passed during the outage."""
        up_pages = (page for page in self.pages if page.vote.reported_value == UP)
        return [page for page in up_pages if page.vote.passed_at < self._detected_at]

    def _add_to_sweep(self, pages: Sequence[Probe]) -> None:
        for page in sorted(pages, key=lambda page: page.vote.checked_at):
            if page.state == "idle":
                self.sweep[page] = None
