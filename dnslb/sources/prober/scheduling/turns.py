"""Gives each website check the `RequestBudget` of its address, and hands out the turns.

A website check that is due stays idle until it has a turn. `_rank` has the order, and checks of one
rank go in the order in which they came due.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, auto

from dnslb.model.balancers.auto_checks import is_options_check, url_on_any_server
from dnslb.model.grouping import group_by
from dnslb.model.votes.health import DOWN
from dnslb.sources.prober.result import REFUSED, CheckResult
from dnslb.sources.prober.scheduling.probe import EARLY_TIMER_MARGIN_S, NEVER, Probe
from dnslb.sources.prober.scheduling.request_budget import (
    PAUSE_S,
    RECOVERY_GAP_S,
    REFUSED_GAP_S,
    RequestBudget,
)
from dnslb.sources.prober.scheduling.vote import FAILING_STATES
from dnslb.sources.prober.scheduling.websites import StatusMemory, Website, website_key


class _Rank(IntEnum):
    FIRST_REPEAT = auto()
    """The first repeat after a rejection gets the turn after the pause, where a 503 counts."""
    ROUND = auto()
    """The startup gate may be waiting for this first check."""
    DECISIVE = auto()
    """The check may change a vote at once, or something else waits for its result."""
    RECOVERY = auto()
    """The website is down, and the outage may be over. It must not send an alert."""
    ROUTINE = auto()
    RETRY = auto()


@dataclass(slots=True, eq=False)
class _Address:
    budget: RequestBudget = field(default_factory=RequestBudget)
    waiting: dict[Probe, None] = field(default_factory=dict)
    released: Probe | None = None
    """The check that got the last turn."""
    has_last_check_passed: bool = False
    is_recovering: bool = False
    """Whether the latest result of a website that was down was a pass."""

    @property
    def next_release_at(self) -> float:
        # Checks that wait for the CPU would later start together, so only one may.
        is_blocked = self.released is not None and self.released.state == "queued"
        return NEVER if is_blocked else self.budget.next_turn_at


class Turns:
    """The budgets of all addresses, and the website checks that wait for them."""

    def __init__(self, usual_statuses: StatusMemory) -> None:
        self._usual_statuses = usual_statuses
        self._addresses: dict[str, _Address] = {}
        # Those that have waiting checks.
        self._busy_addresses: dict[_Address, None] = {}
        self._websites_by_key: dict[str, Website] = {}
        self._probes_by_url: dict[object, list[Probe]] = {}

    def set_probes(self, probes: Iterable[Probe]) -> None:
        """Switch to a new list, in which each address and website keeps its state."""
        website_probes = []
        for probe in probes:
            if probe.is_website_check:
                website_probes.append(probe)
            else:
                probe.website = None  # A reload can change the kind of a check.
        old_addresses, self._addresses = self._addresses, {}
        old_websites, self._websites_by_key = self._websites_by_key, {}
        for host, host_probes in group_by(website_probes, lambda p: p.monitor.host).items():
            address = self._addresses[host] = old_addresses.get(host) or _Address()
            _size_budget(address.budget, host_probes)
            for probe in host_probes:
                key = probe.website.key if probe.website else website_key(probe.monitor)
                website = self._websites_by_key.get(key) or old_websites.get(key)
                probe.website = website or Website(key, address.budget, self._usual_statuses)
                self._websites_by_key[key] = probe.website
        self._probes_by_url = dict(group_by(website_probes, lambda p: url_on_any_server(p.monitor)))
        for url_probes in self._probes_by_url.values():
            websites = [probe.website for probe in url_probes if probe.website is not None]
            for website in websites:
                website.on_all_addresses = websites

    # -------------------------------------------------------------------------------- turns

    def wait(self, probe: Probe) -> None:
        """Let a website check that is due wait for a turn."""
        address = self._addresses[probe.monitor.host]
        address.waiting[probe] = None
        self._busy_addresses[address] = None

    @property
    def next_release_at(self) -> float:
        return min((address.next_release_at for address in self._busy_addresses), default=NEVER)

    def release(self, now: float) -> Iterator[Probe]:
        """Yield the checks that stop waiting. The caller starts or queues those still due."""
        for address in list(self._busy_addresses):
            while address.waiting and address.next_release_at <= now + EARLY_TIMER_MARGIN_S:
                probe = address.released = _most_urgent(address, now)
                del address.waiting[probe]
                if not address.waiting:
                    del self._busy_addresses[address]
                yield probe

    def holds_up_urgent_check(self, probe: Probe, now: float) -> bool:
        """Return whether the check with its address's turn, or one behind it, may change DNS."""
        address = self._addresses[probe.monitor.host]
        return any(
            other.vote.reported_value == DOWN or _rank(other, address, now) < _Rank.ROUTINE
            for other in (probe, *address.waiting)
        )

    # ------------------------------------------------------------------------------ results

    def judge(
        self, probe: Probe, website: Website, result: CheckResult, now: float
    ) -> CheckResult | None:
        """Return the result for the probe's vote; None for a rejection that is no evidence.

        This requests the repeat of a rejected check.
        """
        is_rejection = probe.is_rejection(result)
        address = self._addresses[probe.monitor.host]
        address.has_last_check_passed = bool(result.healthy) and not is_rejection
        if probe.vote.value == DOWN:
            address.is_recovering = address.has_last_check_passed
        if not is_rejection:
            website.record_response(result, now)
            _charge(probe, website.budget, result, now)
            return result
        website.record_rejection(result, now)
        evidence = None
        if website.has_outlasted_patience(now):
            evidence = website.conclude(
                probe.vote, result, lambda: self._works_elsewhere(probe, now), now
            )
        if website.is_rejected:
            probe.request_check(website.repeat_at(now))
        return evidence

    def _works_elsewhere(self, probe: Probe, now: float) -> bool:
        """Return whether the website is healthy on a server that shows no sign of a limiter.

        An address of the other family may be the same server, and could not replace this one.
        """
        return any(
            other.vote.state == "up" and not other.website.budget.may_be_limited(now)
            for other in self._probes_by_url[url_on_any_server(probe.monitor)]
            if other.website is not None and other.is_ipv6 == probe.is_ipv6
        )


def take_first_turn(probe: Probe, website: Website, now: float) -> None:
    """Take the turn for the first request of a check that starts now."""
    website.budget.take_turn(now, is_first_check=not probe.has_result)
    probe.is_hurried = now < website.budget.admitted_at + PAUSE_S
    probe.request_count = 1


def take_redirect_turn(probe: Probe, website: Website, now: float) -> float:
    """Reserve the turn for a redirect, ahead of the waiting checks, and return its time."""
    budget = website.budget
    budget.admitted_at = now
    if website.is_rejected:
        budget.pause(now)
    turn_at = budget.take_turn(now, is_first_check=not probe.has_result)
    probe.is_hurried = turn_at < now + PAUSE_S
    probe.request_count += 1
    return turn_at


def _size_budget(budget: RequestBudget, probes: Sequence[Probe]) -> None:
    """Tell a budget what its checks need. Until they have run, that is one request for each URL."""
    by_request = group_by(probes, lambda p: (p.monitor.host_header, is_options_check(p.monitor)))
    for first, *_ in by_request.values():
        if not first.has_result:
            first.regular_request_count = 1
    budget.name_count = len({name for name, _ in by_request})
    budget.regular_requests_per_s = sum(
        probe.regular_request_count / probe.monitor.interval_s for probe in probes
    )


def _charge(probe: Probe, budget: RequestBudget, result: CheckResult, now: float) -> None:
    """Settle what a check has cost. Call this before the vote gets the result."""
    vote = probe.vote
    if result.healthy and (vote.reported_value == DOWN or vote.state in FAILING_STATES):
        budget.shorten_turn(RECOVERY_GAP_S, now)
    elif result.reason == REFUSED:
        probe.request_count = 0
        if not (vote.value == DOWN and vote.has_passed):  # Those are retried without end.
            budget.shorten_turn(REFUSED_GAP_S, now)
    if not probe.is_http_candidate:  # Detection will soon remove that check.
        added_count = probe.request_count - probe.regular_request_count
        budget.regular_requests_per_s += added_count / probe.monitor.interval_s
        probe.regular_request_count = probe.request_count


def _most_urgent(address: _Address, now: float) -> Probe:
    return min(address.waiting, key=lambda probe: _rank(probe, address, now))


def _rank(probe: Probe, address: _Address, now: float) -> _Rank:
    vote = probe.vote
    website = probe.website
    is_rejected = website is not None and website.is_in_doubt(now)
    if website and is_rejected and probe.check.started_at <= website.rejected_since:
        return _Rank.FIRST_REPEAT
    if probe.awaits_first_check and probe.is_in_rounds:
        return _Rank.ROUND
    if probe.is_confirming or probe.is_result_required or probe.may_restore_ipv6:
        return _Rank.ROUTINE if is_rejected else _Rank.DECISIVE
    if vote.value == DOWN and address.is_recovering and not is_rejected:
        return _Rank.RECOVERY
    if vote.value == DOWN and address.has_last_check_passed:
        return _Rank.RECOVERY if probe.has_just_failed(now) else _Rank.ROUTINE
    is_retry = (is_rejected or vote.value == DOWN) and probe.cadence.next_slot_at > now
    return _Rank.RETRY if is_retry else _Rank.ROUTINE
