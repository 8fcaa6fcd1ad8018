"""Draws conclusions about a server's pages from the results of a few of them.

`OutageDetector` handles their failure. When several pages in a row recover, a *sweep* checks the
other failed ones. So does a first check that passes after several have failed.

A page that fails together with its server is *marked*. When `SAMPLE_COUNT` marked pages pass in a
row, all marked pages are voted up, because checking each of them first could take minutes. A page
loses its mark when it is up, or when it fails although the server works again. The pages that are
only presumed down return with the marked ones. They count towards the sample, but cannot begin it,
because they may never have failed.

A slow application has to serve the samples of all agents before it returns to DNS, so they must be
cheap. A marked page that passes right after another one needs no confirmation. If a server's pages
and OPTIONS checks recover together, each of the two groups supplies half of one sample.

OPTIONS checks form a group of their own, because a cache may serve the websites while the
application is down.
"""

from __future__ import annotations

import heapq
from collections.abc import Sequence

from dnslb.model.balancers.auto_checks import SAMPLE_COUNT
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.scheduling.check_queue import Lane
from dnslb.sources.prober.scheduling.outage import OutageDetector
from dnslb.sources.prober.scheduling.probe import NEVER, Probe

SWEEP_START_COUNT = 3
"""The sweep of failed pages starts when this many in a row have recovered."""
SWEEP_STOP_COUNT = 5
"""It stops when this many in a row have not."""
HALF_SAMPLE_COUNT = SAMPLE_COUNT // 2


class CheckGroup:
    """The pages of one server that are likely to fail and recover together."""

    def __init__(self) -> None:
        self.outage = OutageDetector()
        self.recovery_sweep: Lane = {}
        """The failed pages that remain to be checked. The server's `CheckQueue` takes them out."""
        # How many failed pages in a row have recovered, and how many have not.
        self._recovered_count = 0
        self._still_down_count = 0
        # How many first checks in a row have failed, and when the latest one began that passed.
        self._first_failure_count = 0
        self._first_pass_at = -NEVER
        self._pages: Sequence[Probe] = ()
        self._marked_pages: set[Probe] = set()
        # The marked or presumed pages that have passed since one last failed.
        self._sample: set[Probe] = set()
        # When the latest check began that a failed page passed. Its end would prove less, because a
        # server that stops gracefully still responds after it has closed its port.
        self._worked_at = -NEVER

    def set_pages(self, pages: Sequence[Probe]) -> None:
        self._pages = self.outage.pages = pages
        self._marked_pages.intersection_update(pages)

    def check_order(self, page: Probe) -> tuple[bool, bool, float]:
        """Return a sort key: marked pages and old results first, and pages that may hang last."""
        return page.has_timed_out, page not in self._marked_pages, page.vote.checked_at

    def mark(self, page: Probe) -> None:
        """Note that a page has gone from up to down together with its server."""
        self._sample.clear()
        self._add_mark(page)

    def _add_mark(self, page: Probe) -> None:
        if page.is_infrequent and page.monitor.rise <= Monitor.rise:
            self._marked_pages.add(page)

    def record_new_failure(self, page: Probe, now: float, *, was_presumed: bool) -> list[Probe]:
        """Count a page that went down on an open port, and return the pages now presumed down."""
        if page.check.started_at < self._worked_at:
            # The request was left over from an outage that has ended.
            if was_presumed:
                self._add_mark(page)  # It still returns with the other presumed pages.
            return []
        for failed_page in self.outage.record_failure(page, now):
            self.mark(failed_page)
        return self.outage.presume_failures(now)

    def record_first_result(self, probe: Probe) -> None:
        """Count a check whose vote has become known, and notice the end of an outage at a start."""
        if probe.vote.value == UP:
            if self._first_failure_count >= SWEEP_STOP_COUNT:
                self._start_recovery_sweep()
            self._first_failure_count = 0
            self._first_pass_at = max(self._first_pass_at, probe.check.started_at)
        elif probe.check.started_at < self._first_pass_at:
            self.recovery_sweep[probe] = None  # Its request may be left over from an outage.
        else:
            self._first_failure_count += 1

    def record_presumed_pass(self, page: Probe) -> Probe | None:
        """Count the pass of a presumed page. Return a failed one to check, if a sample needs it."""
        if self._sample:
            self._sample.add(page)
            return None
        marked_pages = (other for other in self._pages if other in self._marked_pages)
        # This is the same page until it has a result, so a hung server gets one such check at once.
        oldest = min(marked_pages, key=lambda other: other.vote.checked_at, default=None)
        return oldest if oldest is not None and oldest.state == "idle" else None

    def record_repeated_failure(self, page: Probe) -> None:
        """Count a check that a page which was down has not passed."""
        if page in self._marked_pages:
            self._sample.clear()
            if page.check.started_at >= self._worked_at > page.vote.changed_at:
                self._marked_pages.remove(page)
        self._recovered_count = 0
        self._still_down_count += 1
        if self._still_down_count >= SWEEP_STOP_COUNT:
            self.recovery_sweep.clear()

    def record_recovery(self, page: Probe, now: float, *, is_port_down: bool) -> None:
        """Count the pass of a page that was down, and vote it up if it follows another one."""
        self._worked_at = max(self._worked_at, page.check.started_at)
        self.outage.end_outage()
        if page in self._marked_pages:
            if self._sample and not is_port_down:
                _vote_up(page, now)
            self._sample.add(page)
        if page.vote.value != UP:
            return
        self._marked_pages.discard(page)
        self._still_down_count = 0
        self._recovered_count += 1
        if self._recovered_count >= SWEEP_START_COUNT and not (is_port_down or self.recovery_sweep):
            self._start_recovery_sweep()

    @property
    def sample_count(self) -> int:
        return len(self._sample)

    def pages_for_half_sample(self) -> list[Probe]:
        """Return the pages to check for half a sample, besides those that are being checked."""
        candidates = self._marked_pages - self._sample
        idle_pages = [page for page in self._pages if page in candidates and page.state == "idle"]
        busy_count = len(candidates) - len(idle_pages)
        missing_count = HALF_SAMPLE_COUNT - self.sample_count - busy_count
        return heapq.nsmallest(missing_count, idle_pages, key=self.check_order)

    def restore_marked_pages(self, now: float) -> list[Probe]:
        """Vote the marked and presumed pages up and return them, and sweep those still down."""
        pages = [p for p in self._pages if p in self._marked_pages and p.vote.value == DOWN]
        for page in pages:
            _vote_up(page, now)
        presumed_pages = [page for page in self._pages if page.vote.is_presumed_down]
        for page in presumed_pages:
            page.vote.end_presumption(now)
        self._marked_pages.clear()
        self._sample.clear()
        # The pages that noticed the outage first may have no mark, and must not stay behind.
        self._start_recovery_sweep()
        return pages + presumed_pages

    def _start_recovery_sweep(self) -> None:
        self._recovered_count = self._still_down_count = 0
        pages = (page for page in self._pages if page.vote.value == DOWN and page.state == "idle")
        self.recovery_sweep.clear()
        self.recovery_sweep.update(dict.fromkeys(sorted(pages, key=self.check_order)))


def _vote_up(page: Probe, now: float) -> None:
    page.vote.adopt_recovery(now)
    page.extra_check_at = NEVER  # Its confirmation or timed retry would bypass the queue.
