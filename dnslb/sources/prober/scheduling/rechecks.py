"""Requests the extra checks that other checks, other agents or the operator prompt.

A check with a `Website` then waits for a turn from its `Address`. All others share one limit.
"""

import heapq
from collections.abc import Mapping

from dnslb.model.balancers.auto_checks.kinds import is_port_check
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.scheduling.addresses import Addresses
from dnslb.sources.prober.scheduling.counts import ProberCounts
from dnslb.sources.prober.scheduling.family_comparison import FamilyComparison
from dnslb.sources.prober.scheduling.limits import RateLimiter
from dnslb.sources.prober.scheduling.probe import (
    IN_FLIGHT,
    LONG_INTERVAL_S,
    NEVER,
    RATE_LIMIT_PAUSE_S,
    Probe,
)
from dnslb.sources.prober.scheduling.throttle import CheckThrottle
from dnslb.sources.prober.scheduling.timers import ProbeTimers

RECHECKS_PER_S = 500.0
RECHECK_BURST = 100
"""The limit on rechecks of all monitors without an `Address`: per second, and at once."""
PORT_RECHECK_GAP_S = 1.0
"""The minimum time between rechecks of all monitors on a port that refuses connections."""
NEXT_URL_COUNT = 2
"""How many other URL checks of its port a failed one brings forward."""


class Rechecks:
    """The part of `CheckScheduler` that brings checks forward."""

    def __init__(
        self,
        timers: ProbeTimers,
        addresses: Addresses,
        families: FamilyComparison,
        throttle: CheckThrottle,
        counts: ProberCounts,
    ) -> None:
        self.limit = RateLimiter(RECHECKS_PER_S, RECHECK_BURST / RECHECKS_PER_S)
        self._timers = timers
        self._addresses = addresses
        self._families = families
        self._throttle = throttle
        self._counts = counts
        self._monitors = MonitorList()
        self._probes: Mapping[Monitor, Probe] = {}
        self._rechecked_at_by_port: dict[tuple[str, int], float] = {}
        self._suspected_at_by_port: dict[tuple[str, int], float] = {}

    def set_probes(self, monitors: MonitorList, probes: Mapping[Monitor, Probe]) -> None:
        self._monitors = monitors
        self._probes = probes
        self._rechecked_at_by_port = {}
        self._suspected_at_by_port = {}

    def recheck(self, monitor: Monitor, now: float) -> None:
        """Check a monitor as soon as the limits allow, after any check in flight."""
        probe = self._probes.get(monitor)
        if probe is None or probe.state == "constant":
            return
        if probe.website is None:
            self._recheck_directly(probe, now)
        else:
            self._request_turn(probe, now, is_prompted=False)

    def force_recheck(self, monitor: Monitor, now: float) -> None:
        """Recheck a monitor for an upstream, which takes an unchanged vote for a new result.

        The check is therefore repeated if it is discarded as rate-limited. Requests within
        `RATE_LIMIT_PAUSE_S` need only one result, because ``clear`` sends two.
        """
        probe = self._probes.get(monitor)
        if probe is not None and probe.website is not None:
            probe.forced_at = now  # A rejected website check is repeated anyway.
        elif probe is not None and now >= probe.forced_at + RATE_LIMIT_PAUSE_S:
            probe.required_at = probe.forced_at = now
        self.recheck(monitor, now)

    def recheck_urgently(self, probe: Probe, now: float) -> None:
        """Recheck a website ahead of the routine checks of its address."""
        probe.required_at = now
        self._recheck_directly(probe, now)

    def _request_turn(self, website: Probe, now: float, *, is_prompted: bool) -> None:
        if website.state == "queued" or self._addresses.awaits_port(website):
            return
        self._addresses.activate(website, now).enqueue(website, is_prompted=is_prompted)
        if is_prompted:
            self.hurry_address(website, now)

    def hurry_address(self, probe: Probe, now: float) -> None:
        """Move the check that holds an address's turn ahead of the throttle's routine checks."""
        if released := self._addresses.activate(probe, now).released:
            self._throttle.suspect(released)

    def _recheck_directly(self, probe: Probe, now: float) -> None:
        if probe.website is not None:
            self._throttle.expedite(probe)
            self._request_turn(probe, now, is_prompted=True)
            return
        recheck_at = max(now, self.limit.allowed_at)
        if self._addresses.skips_queues(probe):
            recheck_at = now
        else:
            self._throttle.expedite(probe)
        if probe.state == "queued" or probe.due_at <= recheck_at:
            return
        self.limit.consume(now)
        self._counts.recheck_count += 1
        probe.request_check(recheck_at)
        if probe.state == "idle":
            self._timers.set(probe, recheck_at)

    def recheck_if_up(self, monitor: Monitor, now: float) -> None:
        """Recheck a monitor that another agent reports as failing, unless a check is imminent."""
        if (probe := self._probes.get(monitor)) and probe.vote.value == UP:
            probe.peer_saw_failure = True
            if probe.vote.state == "up":
                self._recheck_after_pause(probe, now)
                self._families.update(probe, now)

    def _recheck_after_pause(self, probe: Probe, now: float) -> None:
        """Urgently recheck a passing probe because another check has failed, unless it is running.

        With a long interval, it may be only IPv6 that has failed. Every agent's failure then
        repeats the request, which must not exceed a rate limit, however the server enforces it.
        """
        probe.required_at = now
        allowed_at = probe.vote.passed_at + RATE_LIMIT_PAUSE_S
        is_too_soon = probe.monitor.interval_s > LONG_INTERVAL_S and now < allowed_at
        if is_too_soon and probe.state == "idle":
            self._throttle.expedite(probe)
            probe.request_check(allowed_at)
            self._timers.set(probe, probe.due_at)
        elif probe.state in ("idle", "queued"):
            self._recheck_directly(probe, now)

    def recheck_suspect(self, probe: Probe, now: float) -> None:
        """Recheck a probe whose server may have exited, such as when its idle connection closed.

        If that check fails, all other monitors on the same address and port are rechecked too.
        A website check may have to wait for its turn, so its port check is what detects a crash.
        """
        if probe.state == "removed":
            return
        suspects = [probe]
        if probe.website is not None:
            monitors = self._monitors.by_host_port[probe.host_port]
            suspects += [self._probes[monitor] for monitor in monitors if is_port_check(monitor)]
        for suspect in suspects:
            suspect.suspected_at = now
            self._recheck_directly(suspect, now)

    def has_settled_since(self, monitor: Monitor, since_at: float, now: float) -> bool:
        """Return whether the monitor's vote is based on a check that started after ``since_at``.

        Returns False while further checks are needed to confirm the vote. If there is no such
        result and no check in flight, this schedules one. A page whose port is down needs none.
        """
        probe = self._probes.get(monitor)
        if probe is None or probe.state == "constant" or self._addresses.awaits_port(probe):
            return True
        if probe.state in ("idle", "queued") and probe.result_started_at < since_at:
            is_repeat = probe.check.started_at >= since_at
            if not is_repeat or now >= probe.check.started_at + RATE_LIMIT_PAUSE_S:
                self.recheck(monitor, now)
        return probe.result_started_at >= since_at and not probe.is_confirming

    def recheck_others_on_port(self, trigger: Monitor, now: float, gap_s: float = 0.0) -> None:
        """Recheck the other monitors on a port, unless that was done within ``gap_s``."""
        host_port = trigger.host, trigger.port
        if not gap_s or self._rechecked_at_by_port.get(host_port, -NEVER) <= now - gap_s:
            self._rechecked_at_by_port[host_port] = now
            # Each recheck goes to the front of the throttle's queue, so the port check comes last.
            for monitor in sorted(self.individual_monitors_on(host_port), key=is_port_check):
                if monitor is not trigger:
                    self.recheck(monitor, now)

    def recheck_next_urls(self, failed: Probe, now: float) -> None:
        """Pass a failure on among the few URL checks that take turns at a port.

        A failed server thus leaves all their names at once. Checking all of them for one broken
        website could exceed a rate limit.
        """
        probes = (self._probes[m] for m in self._monitors.by_host_port[failed.host_port])
        quick = (p for p in probes if p.is_quick_url)
        waiting = (p for p in quick if p.state == "idle" and not p.is_due(now))
        unfailed = (p for p in waiting if p.vote.state in ("up", "unknown"))
        for probe in heapq.nsmallest(NEXT_URL_COUNT, unfailed, key=lambda p: p.check.started_at):
            self._recheck_directly(probe, now)

    def suspect_others_on_port(self, trigger: Monitor, now: float) -> None:
        """Move the queued checks of a port on which a monitor has begun to fail ahead."""
        host_port = trigger.host, trigger.port
        if self._suspected_at_by_port.get(host_port, -NEVER) <= now - PORT_RECHECK_GAP_S:
            self._suspected_at_by_port[host_port] = now
            for monitor in self.individual_monitors_on(host_port):
                if (probe := self._probes[monitor]).vote.state == "up":
                    self._throttle.suspect(probe)

    def individual_monitors_on(self, host_port: tuple[str, int]) -> list[Monitor]:
        """Return the monitors on a port, without the pages of a shared server."""
        monitors = self._monitors.by_host_port[host_port]
        return [m for m in monitors if self._probes[m] not in self._addresses.sample_by_website]

    def recheck_siblings(self, page: Probe, now: float) -> None:
        """Check a failed page on its other servers, to learn if the site or the server failed."""
        siblings = list(page.siblings)
        if page.is_ipv6 and all(sibling.vote.reported_value != UP for sibling in siblings):
            # Old IPv4 results would make this look like a loss of IPv6, which deletes the record.
            siblings += page.other_family
        for sibling in siblings:
            if sibling.vote.state in ("up", "unknown") and sibling.state not in IN_FLIGHT:
                self._recheck_after_pause(sibling, now)

    def recheck_failed_ipv6_pages(self, ipv4_page: Probe, now: float) -> None:
        """Check over IPv6 a page that works over IPv4, so that its name does not lose AAAA.

        This follows a check in flight, which may be left over from the outage. Once IPv4 is up, it
        skips the address's queue, where it could wait until the record has been deleted. Skipping
        it sooner would prolong an overload.
        """
        for page in ipv4_page.other_family:
            if page.vote.value != DOWN or not page.vote.has_passed:
                continue
            if ipv4_page.vote.value == UP:
                self._recheck_directly(page, now)
            else:
                self.recheck(page.monitor, now)
