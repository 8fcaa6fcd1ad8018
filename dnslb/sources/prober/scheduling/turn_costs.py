"""Charges the requests of a website check to its `RequestBudget`, and sets rejections aside."""

from collections.abc import Sequence
from http import HTTPStatus

from dnslb.model.balancers.auto_checks.kinds import is_options_check
from dnslb.model.grouping import group_by
from dnslb.model.votes.health import DOWN
from dnslb.sources.prober.limiter_rules import PAUSE_S
from dnslb.sources.prober.result import REFUSED, CheckResult
from dnslb.sources.prober.scheduling.probe import Probe
from dnslb.sources.prober.scheduling.request_budget import (
    RECOVERY_GAP_S,
    REFUSED_GAP_S,
    RequestBudget,
)
from dnslb.sources.prober.scheduling.vote import FAILING_STATES
from dnslb.sources.prober.scheduling.websites import Website


def size_budget(budget: RequestBudget, probes: Sequence[Probe]) -> None:
    """Tell a budget what its checks need. Until they have run, that is one request for each URL."""
    by_request = group_by(probes, lambda p: (p.monitor.host_header, is_options_check(p.monitor)))
    for first, *_ in by_request.values():
        if not first.has_result:
            first.regular_request_count = 1
    budget.name_count = len({name for name, _ in by_request})
    budget.regular_requests_per_s = sum(
        probe.regular_request_count / probe.monitor.interval_s for probe in probes
    )


def take_first_turn(probe: Probe, website: Website, now: float) -> None:
    """Take the turn for the first request of a check that starts now."""
    website.budget.take_turn(now, is_first_check=probe.lacks_first_result)
    probe.is_hurried = now < website.budget.admitted_at + PAUSE_S
    probe.request_count = 1


def take_redirect_turn(probe: Probe, website: Website, now: float) -> float:
    """Reserve the turn for a redirect, ahead of the waiting checks, and return its time.

    A 503 to that request is a failure. A limit without a burst would cause one in every check, so
    the check that confirms it pauses first, and a pass then confirms the limiter.
    """
    budget = website.budget
    budget.admitted_at = now
    probe.is_hurried = False
    probe.request_count += 1
    # The pause cannot delay the failover of a website that is already down.
    is_limited = budget.has_strict_limit(now) or (
        probe.vote.value == DOWN and bool(budget.limiter_status(now))
    )
    needs_pause = is_limited or website.is_rejected or _is_confirming_503(probe)
    # Such a limit would also fail every trial of the redirect, which nothing confirms.
    needs_pause |= probe.tries_redirect
    earliest_at = now + PAUSE_S if needs_pause else now
    return budget.take_turn(earliest_at, is_first_check=probe.lacks_first_result)


def _is_confirming_503(probe: Probe) -> bool:
    vote = probe.vote
    status = vote.reason.status if vote.reason else 0
    return vote.state in FAILING_STATES and status == HTTPStatus.SERVICE_UNAVAILABLE


def judge(probe: Probe, website: Website, result: CheckResult, now: float) -> CheckResult | None:
    """Return the result for the probe's vote; None for a rejection that is no evidence.

    This requests the repeat of a rejected check.
    """
    if not probe.is_rejection(result):
        if result.healthy and probe.request_count > 1 and _is_confirming_503(probe):
            status = HTTPStatus.SERVICE_UNAVAILABLE
            website.budget.confirm_limiter(status, probe.vote.failed_at, now)
        website.record_response(result, now)
        _charge(probe, website.budget, result, now)
        return result
    website.record_rejection(result, now)
    evidence = None
    if website.has_outlasted_patience(now):
        evidence = website.conclude(probe.vote, result, lambda: _works_elsewhere(probe, now), now)
    if website.is_rejected:
        probe.request_check(website.repeat_at(now))
    return evidence


def _works_elsewhere(probe: Probe, now: float) -> bool:
    """Return whether the website is healthy on a server that has lately rejected no request.

    An address of the other family may be the same server, and could not replace this one.
    """
    return any(
        other.vote.state == "up" and not other.website.budget.has_recent_rejection(now)
        for other in probe.siblings
        if other.website is not None
    )


def _charge(probe: Probe, budget: RequestBudget, result: CheckResult, now: float) -> None:
    """Settle what a check has cost. Call this before the vote gets the result."""
    vote = probe.vote
    if result.healthy and (vote.is_out or vote.state in FAILING_STATES):
        budget.shorten_turn(RECOVERY_GAP_S, now)
    elif result.reason == REFUSED:
        probe.request_count = 0
        if not (vote.value == DOWN and vote.has_passed):  # Those are retried without end.
            budget.shorten_turn(REFUSED_GAP_S, now)
    if not probe.is_http_candidate:  # Detection will soon remove that check.
        added_count = probe.request_count - probe.regular_request_count
        budget.regular_requests_per_s += added_count / probe.monitor.interval_s
        probe.regular_request_count = probe.request_count
