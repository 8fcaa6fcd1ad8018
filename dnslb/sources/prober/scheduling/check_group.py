"""Draws conclusions about a server's pages from the results of a few of them.

When several pages in a row fail or recover, a *sweep* checks the others.

A page that fails together with its server is *marked*. When `SAMPLE_COUNT` marked pages pass in a
row, all marked pages are voted up, because checking each of them first could take minutes. A page
loses its mark when it is up, or when it fails although the server works again.

A slow application has to serve the samples of all agents before it returns to DNS, so they must be
cheap. A marked page that passes right after another one needs no confirmation. If a server's pages
and OPTIONS checks recover together, each of the two groups supplies half of one sample.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Sequence

from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.scheduling.check_queue import Lane
from dnslb.sources.prober.scheduling.probe import NEVER, Probe
from dnslb.sources.prober.scheduling.vote import FAILING_STATES, RISING_STATES

SWEEP_START_COUNT = 3
"""A sweep starts when the votes on this many pages in a row have changed."""
SWEEP_STOP_COUNT = 5
"""It stops when this many in a row have not."""
SAMPLE_COUNT = 10
HALF_SAMPLE_COUNT = SAMPLE_COUNT // 2


class PageSweep:
    """Checks a server's pages that have a certain vote, for as long as that vote keeps changing."""

    def __init__(self, old_vote: int) -> None:
        self.lane: Lane = {}
        """The pages that remain to be checked. The server's `CheckQueue` takes them out."""
        self._old_vote = old_vote
        self._changed_count = 0
        self._unchanged_count = 0

    @property
    def should_start(self) -> bool:
        return self._changed_count >= SWEEP_START_COUNT and not self.lane

    def record(self, page: Probe) -> None:
        """Count the confirmed result of a page that had the old vote."""
        if page.vote.value in (self._old_vote, UNKNOWN):
            self._changed_count = 0
            self._unchanged_count += 1
            if self._unchanged_count >= SWEEP_STOP_COUNT:
                self.stop()
        else:
            self._unchanged_count = 0
            self._changed_count += 1

    def start(self, pages: Iterable[Probe]) -> None:
        self._changed_count = self._unchanged_count = 0
        for page in pages:
            if page.vote.value == self._old_vote and page.state == "idle":
                self.lane[page] = None

    def stop(self) -> None:
        self._changed_count = 0
        self.lane.clear()


class CheckGroup:
    """The pages of one server that are likely to fail and recover together."""

    def __init__(self) -> None:
        self.failure_sweep = PageSweep(UP)
        self.recovery_sweep = PageSweep(DOWN)
        self._pages: Sequence[Probe] = ()
        self._marked_pages: set[Probe] = set()
        # The marked pages that have passed since one last failed.
        self._sample: set[Probe] = set()
        # When the latest check that passed was started. Its end would prove less, because a server
        # that stops gracefully still responds after it has closed its port.
        self._worked_at = -NEVER

    def set_pages(self, pages: Sequence[Probe]) -> None:
        self._pages = pages
        self._marked_pages.intersection_update(pages)

    def check_order(self, page: Probe) -> tuple[bool, bool, float]:
        """Return a sort key: marked pages and old results first, and pages that may hang last."""
        return page.has_timed_out, page not in self._marked_pages, page.vote.checked_at

    def mark(self, page: Probe) -> None:
        """Note that a page has gone from up to down together with its server."""
        self._sample.clear()
        if page.is_infrequent and page.monitor.rise <= Monitor.rise:
            self._marked_pages.add(page)

    def confirm_pass(self, page: Probe, now: float) -> bool:
        """Vote a marked page up if its pass follows that of another one; return whether it did."""
        if page in self._marked_pages and page.vote.state == "down-rising" and self._sample:
            _vote_up(page, now)
            return True
        return False

    def record(self, page: Probe, old_vote: int, *, has_passed: bool, is_port_down: bool) -> None:
        """Count a result that the page's vote has just received."""
        vote = page.vote
        if has_passed:
            self._worked_at = max(self._worked_at, page.check.started_at)
        if page in self._marked_pages:
            self._update_sample(page, has_passed=has_passed)
        if old_vote == UNKNOWN or vote.state in FAILING_STATES or vote.state in RISING_STATES:
            return
        if not is_port_down:
            self._update_sweeps(page, old_vote)
        if old_vote == UP and vote.value == DOWN and (is_port_down or self.failure_sweep.lane):
            self.mark(page)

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
        """Vote the marked pages up and return them, and sweep those that are still down."""
        pages = [p for p in self._pages if p in self._marked_pages and p.vote.value == DOWN]
        for page in pages:
            _vote_up(page, now)
        self._marked_pages.clear()
        self._sample.clear()
        # The pages that noticed the outage first have no mark, and must not stay behind.
        self.recovery_sweep.stop()
        self.recovery_sweep.start(sorted(self._pages, key=self.check_order))
        return pages

    def _update_sample(self, page: Probe, *, has_passed: bool) -> None:
        if has_passed:
            self._sample.add(page)
        else:
            self._sample.clear()
        is_broken = not has_passed and self._worked_at > page.vote.changed_at
        if is_broken or page.vote.value == UP:
            self._marked_pages.remove(page)

    def _update_sweeps(self, page: Probe, old_vote: int) -> None:
        was_failing = bool(self.failure_sweep.lane)
        sweep = self.failure_sweep if old_vote == UP else self.recovery_sweep
        sweep.record(page)
        if sweep.should_start:
            sweep.start(sorted(self._pages, key=self.check_order))
        # If an outage ends during its sweep, no other check of the failed pages is due soon.
        has_ended = was_failing and not self.failure_sweep.lane
        if has_ended and len(self._marked_pages) >= SAMPLE_COUNT:
            self.recovery_sweep.start(sorted(self._pages, key=self.check_order))


def _vote_up(page: Probe, now: float) -> None:
    page.vote.adopt_recovery(now)
    page.extra_check_at = NEVER  # Its confirmation or timed retry would bypass the queue.
