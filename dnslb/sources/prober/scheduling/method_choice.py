"""Chooses the request of each website check of one address, and reads the result.

`options_requests.py` says when OPTIONS counts in place of GET, and `redirect_trials.py` when the
response behind an accepted redirect does. Their trials share one limit on refusals.
"""

from http import HTTPStatus

from dnslb.model.balancers.auto_checks import detection_result, is_application_failure
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, UNKNOWN
from dnslb.sources.prober.limiter_rules import BAN_STATUSES
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.options_requests import (
    REFUSAL_GAP_S,
    Method,
    WebsiteOptions,
    as_options_failure,
    classify,
)
from dnslb.sources.prober.scheduling.probe import NEVER, Probe
from dnslb.sources.prober.scheduling.redirect_trials import (
    has_met_redirect,
    is_page_of_other_host,
    is_redirect_status,
)
from dnslb.sources.prober.scheduling.sample import Sample


class MethodChoice:
    """Lets the methods alternate, for each website and within a sample."""

    def __init__(self) -> None:
        self._was_last_options = False
        self._next_trial_at = -NEVER
        # Whether the latest trial got a 5xx or timed out, which the server's failure may explain.
        self._has_trial_failed = False
        # When a website that had passed a trial has refused that request, the others may do so too.
        self._paused_until = -NEVER

    def choose(
        self, probe: Probe, sample: Sample | None, now: float, *, is_routine: bool
    ) -> Method:
        """Return the method of a check that starts now.

        A check ``is_routine`` unless something waits for its result.
        """
        if (options := probe.options) is None:
            return "GET"
        required, options.next_method = options.next_method, None
        if options.is_failing:
            return "OPTIONS"
        if required is not None:
            return required
        failed_method = sample.failed_method if sample else None
        if options.has_passed and _may_confirm_options_failure(probe, failed_method):
            options.next_method = "GET"  # Otherwise a long outage would displace all of those.
            return "OPTIONS"
        if probe.is_http_candidate or now < self._paused_until:
            return "GET"
        if sample is not None and sample.is_down_for_options:
            return self._choose_during_failure(probe, options, now)
        if not is_routine or failed_method is not None:
            return "GET"
        return self._alternate(probe, options, sample, now)

    def _alternate(
        self, probe: Probe, options: WebsiteOptions, sample: Sample | None, now: float
    ) -> Method:
        may_send = options.is_usable(now) and (options.has_passed or now >= self._next_trial_at)
        follows_options = probe.sends_options or (sample is not None and self._was_last_options)
        self._was_last_options = may_send and not follows_options
        if self._was_last_options and not options.has_passed:
            self._start_trial(now)
        return "OPTIONS" if self._was_last_options else "GET"

    def _choose_during_failure(self, probe: Probe, options: WebsiteOptions, now: float) -> Method:
        """Try OPTIONS for a website that is presumed down, because no GET can end that."""
        if not probe.vote.is_presumed_down or probe.sends_options or probe.lacks_first_result:
            return "GET"
        is_rejected = probe.website is not None and probe.website.budget.has_recent_rejection(now)
        may_try = self._has_trial_failed or now >= self._next_trial_at
        if is_rejected or not (may_try and options.is_usable(now)):
            return "GET"
        self._start_trial(now)
        return "OPTIONS"

    def _start_trial(self, now: float) -> None:
        self._next_trial_at = now + REFUSAL_GAP_S  # A pass lifts this.
        self._has_trial_failed = False

    def interpret(
        self,
        probe: Probe,
        sample: Sample | None,
        result: CheckResult,
        now: float,
        *,
        was_connected: bool,
    ) -> CheckResult | None:
        """Return what a result means for the website; None if a GET has to show that."""
        if (options := probe.options) is None or result.healthy is None:
            return result
        if not probe.sends_options:
            options.record_get(result)
            if result.healthy and probe.peer_saw_failure and options.has_passed:
                _follow_up(probe, options, "OPTIONS", now)  # Agents do not report the method.
            return result
        if not was_connected or result.reason.kind.startswith("certificate"):
            return result
        if options.is_failing and _may_be_ban(probe, result, now):
            return CheckResult(False, Reason("status", status=result.http_status))
        if classify(result) == "failure" and not (options.has_passed or options.is_failing):
            self._has_trial_failed = True
            if sample is not None and sample.is_down_for_options and options.front_page:
                return options.front_page  # The website goes on following its server.
            if sample is not None:
                sample.record_failed_trial(now)
        return self._interpret_answer(probe, options, result, now)

    def _interpret_answer(
        self, probe: Probe, options: WebsiteOptions, result: CheckResult, now: float
    ) -> CheckResult | None:
        answer = classify(result)
        if answer == "pass" and not options.has_passed:
            self._next_trial_at = now
        elif answer in ("refusal", "unclear") and options.has_passed:
            self._paused_until = now + REFUSAL_GAP_S
        options.record_answer(answer, now)
        if options.has_failed_before_learn:
            _apply_learn(probe, options)
        if options.is_failing:
            return as_options_failure(result)
        if not options.has_passed:
            self._next_trial_at = now + REFUSAL_GAP_S
        elif options.front_page is not None:
            return options.front_page
        _follow_up(probe, options, "GET", now)
        return None

    def choose_following(
        self, probe: Probe, sample: Sample | None, now: float, *, is_routine: bool
    ) -> bool:
        """Return whether a GET that starts now follows a redirect that its check accepts."""
        if (redirect := probe.redirect) is None:
            return False
        is_routine = is_routine and (sample is None or sample.failed_method is None)
        if redirect.is_following:
            return not (is_routine and now < self._paused_until)
        if not (is_routine and is_redirect_status(probe.status)):
            return False
        if now < max(self._next_trial_at, self._paused_until):
            return False
        if now < redirect.retry_at and not _is_followed_elsewhere(probe):
            return False
        self._start_trial(now)
        return True

    def interpret_following(
        self, probe: Probe, result: CheckResult, now: float
    ) -> CheckResult | None:
        """Like `interpret`, for a check that was to follow its redirect."""
        redirect = probe.redirect
        assert redirect is not None
        if result.healthy is not None and not has_met_redirect(result, probe.request_count):
            return result
        if redirect.is_following and (result.healthy is None or _may_be_ban(probe, result, now)):
            return result
        is_hosted_here = redirect.is_following or _is_followed_elsewhere(probe)
        is_failure = is_hosted_here and is_application_failure(result.reason)
        if is_failure or is_page_of_other_host(probe.monitor, result):
            if not redirect.is_following:
                self._next_trial_at = now
                redirect.start_following()
            return result
        if redirect.is_following:
            self._paused_until = now + REFUSAL_GAP_S
        self._next_trial_at = now + REFUSAL_GAP_S
        redirect.record_refusal(now)
        probe.require_check(now)
        return None


def _apply_learn(probe: Probe, options: WebsiteOptions) -> None:
    """Accept a failure of OPTIONS as intended if the website fails on all of its servers."""
    servers = (*probe.siblings, *probe.other_family)
    others = [other for other in servers if not _fails_for_clients(other)]
    if not others:
        for server in servers:
            if server.options is not None:
                server.options.forget()
    elif any(other.vote.value != UNKNOWN for other in others):
        options.keep_failure()


def _fails_for_clients(probe: Probe) -> bool:
    """Return whether a website that has worked on this port now fails with either method."""
    if probe.options is None or not probe.options.was_tried:
        return False
    if probe.options.is_failing:
        return True
    result = detection_result(EndpointSpec(probe.monitor, probe.monitor.host), probe.vote.reason)
    return probe.vote.value == DOWN and result.fails_for_clients


def _is_followed_elsewhere(probe: Probe) -> bool:
    """Return whether another server of the name hosts the target of its redirect."""
    others = (other.redirect for other in (*probe.siblings, *probe.other_family))
    return any(redirect is not None and redirect.is_following for redirect in others)


def _may_confirm_options_failure(probe: Probe, failed_method: Method | None) -> bool:
    """Return whether OPTIONS has just failed for another website here, or on another server."""
    if probe.vote.state not in ("up", "unknown"):
        return False
    others = (other.options for other in (*probe.siblings, *probe.other_family))
    fails_elsewhere = probe.is_result_required and any(o and o.is_failing for o in others)
    return failed_method == "OPTIONS" or fails_elsewhere


def _may_be_ban(probe: Probe, result: CheckResult, now: float) -> bool:
    """Return whether a limiter may have answered, so that a failed website must stay down."""
    status = result.http_status
    if status not in BAN_STATUSES or probe.website is None:
        return False
    has_lasted = probe.website.is_rejected and probe.website.has_outlasted_patience(now)
    return status == HTTPStatus.TOO_MANY_REQUESTS or not has_lasted


def _follow_up(probe: Probe, options: WebsiteOptions, method: Method, now: float) -> None:
    options.next_method = method
    probe.require_check(now)
