"""The unchecked names of one address: when each counts as checked, and which to request. No I/O.

A name counts as checked once an agent reports a pass that started after the last sample of
``clear`` began, and the majority votes the address up (`drains.md` 8.8). An IPv6 address that
cannot be checked is not awaited (`votes.md` 4.16). The awaited names are requested `AHEAD_S`
seconds' worth at a time.

A name is no longer awaited in these cases:

- No agent can report that its check has passed, as with Go agents or etcd, and the time in which
  they would have voted it down is over (`vote_delays.py`).
- Its check neither passes nor fails, and no other name on the address has passed for `PATIENCE_S`
  plus the time for a hang.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass

from dnslb.daemon.commands.unchecked.vote_delays import hang_detection_s, silence_s
from dnslb.daemon.commands.unchecked.withheld_names import is_rare_website_check
from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.model.balancers.auto_checks.rates import first_checks_per_s
from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.status import ControllerStatus, EndpointView, LoadBalancerView

AHEAD_S = 4.0
"""The seconds of checks that are requested in advance. More would delay the agents' other work."""
REPEAT_S = 15.0
"""After this time a request is repeated, since it or the report of its pass may have been lost."""
PATIENCE_S = 90.0
"""How long a name is awaited while no name on its address passes, besides the time for a hang.

A website may reject its checks without being voted down, or only agents that cannot report passes
may reach it. By this time, a real failure has become a vote.
"""


@dataclass(slots=True)
class Entry:
    """One unchecked name. Its times are monotonic."""

    since_mono: float
    """A pass counts if its check started at this time or later."""
    is_failing: bool
    """Whether it was voted down at the last review."""
    is_withheld: bool
    """Whether the address returns to the name only once it has passed."""
    requested_mono: float = -math.inf
    awaited_mono: float = math.inf
    """When it was first requested while it was not voted down."""


class Backlog:
    """The names in which ``address`` has not passed a check since it was cleared."""

    def __init__(self, address: str, passes: ReportedPasses, added_wall: float) -> None:
        self.address = address
        self.added_wall = added_wall
        """See `UncheckedRanges.added_wall`."""
        self.entries: dict[str, Entry] = {}
        self._passes = passes
        self._progress_mono = -math.inf

    def add(self, lb: LoadBalancerView, since_mono: float) -> None:
        monitors = (e.monitor for e in lb.config.endpoints if e.address == self.address)
        is_withheld = any(map(is_rare_website_check, monitors))
        self.entries[lb.name] = Entry(since_mono, self.address in lb.failing_since, is_withheld)

    def review(self, status: ControllerStatus, now_mono: float) -> list[LoadBalancerView]:
        """Drop the names that are checked or removed, and return those that have begun to fail."""
        newly_failing = []
        for name, entry in list(self.entries.items()):
            lb = status.loadbalancers.get(name)
            if lb is None or self.address not in lb.addresses or self._follows_server(lb):
                del self.entries[name]
                continue
            was_failing = entry.is_failing
            entry.is_failing = self.address in lb.failing_since
            if entry.is_failing:
                entry.awaited_mono = math.inf
                if not was_failing:
                    newly_failing.append(lb)
            elif self._has_passed(lb, entry):
                self._progress_mono = now_mono
                del self.entries[name]
            elif was_failing:
                entry.requested_mono = -math.inf  # It may only have followed its server.
            elif self._is_hopeless(lb, entry, now_mono):
                del self.entries[name]
        return newly_failing

    def _follows_server(self, lb: LoadBalancerView) -> bool:
        """Return whether the address cannot be checked, so that its server's checks decide."""
        return any(view.followed_addresses for view in self._working_views(lb))

    def _has_passed(self, lb: LoadBalancerView, entry: Entry) -> bool:
        views = self._working_views(lb)
        return all(view.verdict.state == "up" for view in views) and all(
            self._passes.has_passed_since(monitor, entry.since_mono)
            for view in views
            for monitor in view.monitors
        )

    def _is_hopeless(self, lb: LoadBalancerView, entry: Entry, now_mono: float) -> bool:
        """Return whether no pass can be expected any more, so that the votes have to do."""
        views = self._working_views(lb)
        monitors = [monitor for view in views for monitor in view.monitors]
        if not all(view.verdict.state == "up" for view in views):
            if lb.awaits_page_checks:
                return False
        elif not self._passes.has_reporter(now_mono):
            return now_mono >= entry.since_mono + max(map(silence_s, monitors))
        waited_s = now_mono - max(entry.awaited_mono, self._progress_mono)
        return waited_s > PATIENCE_S and waited_s > PATIENCE_S + max(
            map(hang_detection_s, monitors)
        )

    def _working_views(self, lb: LoadBalancerView) -> list[EndpointView]:
        """Return the address's endpoints, without those of a priority at which it is down."""
        views = (view for view in lb.endpoints if view.endpoint.address == self.address)
        return [view for view in views if view.verdict.state != "down"]

    def take_requests(self, status: ControllerStatus, now_mono: float) -> Iterator[list[Monitor]]:
        """Yield the checks to request now, name by name. A name counts as requested once yielded.

        Call `review` with the same status first.
        """
        for name in self._due_names(len(status.loadbalancers), now_mono):
            entry = self.entries[name]
            entry.requested_mono = now_mono
            if not entry.is_failing:
                entry.awaited_mono = min(entry.awaited_mono, now_mono)
            endpoints = status.loadbalancers[name].endpoints
            monitors = (
                m for e in endpoints if e.endpoint.address == self.address for m in e.monitors
            )
            yield [m for m in monitors if self._needs_check(m, entry)]

    def _needs_check(self, monitor: Monitor, entry: Entry) -> bool:
        return entry.is_failing or not self._passes.has_passed_since(monitor, entry.since_mono)

    def _due_names(self, name_count: int, now_mono: float) -> list[str]:
        window = math.ceil(first_checks_per_s(name_count) * AHEAD_S)
        entries = self.entries
        failed = [n for n, e in entries.items() if e.is_failing and e.requested_mono == -math.inf]
        if failed:
            return failed[:window]
        awaited = [name for name, entry in entries.items() if not entry.is_failing]
        due = [name for name in awaited if entries[name].requested_mono <= now_mono - REPEAT_S]
        due.sort(key=lambda name: (entries[name].requested_mono, name))
        outstanding_count = len(awaited) - len(due)
        return due[: max(window - outstanding_count, 0)]
