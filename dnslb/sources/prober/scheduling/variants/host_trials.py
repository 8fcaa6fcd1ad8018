"""Lets a check find out whether its server knows the published name (`Monitor.other_host`). No I/O.

A URL has two requests: the *plain* one as it is written, and the *named* one with the published
name. One regular check sends the named request as a *trial*. Once that has passed, the checks
alternate, and stay with a request that fails. The plain one keeps counting, because it may go to a
virtual host that exists only to report the server's health.

**A pass counts only if it has reached the name's website.** A management port may accept any host
today and reject unknown ones tomorrow, with the same 503 as for a failed application. Clients send
the named request to ports 80 and 443 themselves. On another port, it must ask for the front page,
and some server must have answered it with another page than the plain request. A health path on
such a port gets no trial while the plain request works.

| named request      | in a trial                              | after a pass |
|--------------------|-----------------------------------------|--------------|
| passes             | a pass, if it took under half the limit | a pass       |
| 5xx                | a failure, if another server has passed | a failure    |
| times out, is cut  | a new trial, after twice the last delay | a failure    |
| certificate expired| the same, but at least 11 minutes       | a failure    |
| 404 for ``/``      | the same                                | a sign       |
| anything else      | the same                                | a new trial  |

A *sign* is a pass here, which `peers.comparison` fails while another server has the front page. If
it does not, the check goes back to trials after 11 minutes.

The first failure of a named request is followed by a plain one. If that fails too, the name is not
the cause, so it keeps counting and is left out of the reason.

The named request alone decides if the plain one has never passed on any server, and has met a
server that does not know its host. For the website check of a discovered port, the plain request
only connects, and is not sent while the named one counts.

Passes are stored, or else a restart would publish a server whose default website still works.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from http import HTTPStatus
from typing import NamedTuple

from dnslb.model.balancers.auto_checks.endpoints import port_check_of
from dnslb.model.balancers.auto_checks.kinds import is_website_check
from dnslb.model.balancers.auto_checks.responses import BAD_HOST_CODES, is_application_failure
from dnslb.model.balancers.default_host import has_web_port, is_front_page, may_be_client_request
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web.codec import CUT_SHORT_RESULT
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.checks.web.request_target import server_name
from dnslb.sources.prober.refusals import REFUSAL_GAP_S, RefusalLedger, is_refusal
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from dnslb.sources.prober.scheduling.variants.page_traits import PageTraits, traits_of
from dnslb.sources.prober.scheduling.websites import WebsiteValues, website_key

RETRY_S_MIN = 10.0
RETRY_S_MAX = 86_400.0
_PORT_ONLY_RESULT = CheckResult(True, Reason("connect-only", "the front page does not count yet"))


class Request(Enum):
    PLAIN = auto()
    NAMED = auto()
    TRIAL = auto()


class FrontPage(NamedTuple):
    """The findings of a named request for ``/``."""

    is_missing: bool
    started_at: float


def named_request(monitor: Monitor) -> Monitor:
    """Return the request with the published name. The certificate may be for either host."""
    if is_website_check(monitor):
        return monitor
    return monitor.replace_unchecked(
        host_header=monitor.other_host, has_default_host=True, other_host=server_name(monitor)
    )


class HostMemory:
    """The stored passes of one check's two requests."""

    def __init__(self, monitor: Monitor, stored: WebsiteValues[bool]) -> None:
        self._stored = stored
        self._own_key = f"{website_key(monitor)} knows its name"
        url = f"{monitor.protocol}://{monitor.other_host}{monitor.path}"
        self._named_key = f"{url} has passed on port {monitor.port}"
        self._plain_key = f"{url} has passed without its name"

    @property
    def knows_name(self) -> bool:
        """Whether the named request counts on this server."""
        return bool(self._stored.get(self._own_key))

    @knows_name.setter
    def knows_name(self, value: bool) -> None:
        self._stored[self._own_key] = value
        if value:
            self._stored[self._named_key] = True

    @property
    def has_named_passed(self) -> bool:
        """Whether the named request has passed on this port of any server."""
        return bool(self._stored.get(self._named_key))

    @property
    def has_plain_passed(self) -> bool:
        """Whether the plain request has passed on any server."""
        return bool(self._stored.get(self._plain_key))

    def record_plain_pass(self) -> None:
        self._stored[self._plain_key] = True


@dataclass(slots=True, eq=False)
class HostTrials:
    """Chooses the request of each check of one monitor, and judges its result."""

    monitor: Monitor
    _memory: HostMemory
    _refusals: RefusalLedger
    sent: Request = Request.PLAIN
    """The request of the latest check."""
    front_page: FrontPage | None = None
    """The latest such finding, while the named request counts."""
    _missing_since: float = math.inf
    _next: Request | None = None
    """The request that the next check must send, because it has failed or is awaited."""
    _passed_at: dict[Request, float] = field(default_factory=dict)
    """When the latest check of each request began, if it has passed."""
    _has_plain_result: bool = False
    _is_plain_misdirected: bool = False
    """Whether the plain request has just failed as one for an unknown host does."""
    _plain_traits: PageTraits | None = None
    """The latest response to the plain request, while a trial would be compared with it."""
    _has_named_reached_app: bool = False
    _named_failed_at: float = math.inf
    """When the named request began to fail."""
    _suspected_refusal: CheckResult | None = None
    """A failure that ends the named requests, unless the plain one turns out to fail too."""
    _was_trial_5xx: bool = False
    _retry_at: float = -math.inf
    _retry_delay_s: float = RETRY_S_MIN

    @property
    def request(self) -> Monitor:
        """The request for the check that starts now."""
        monitor = self.monitor
        if self.sent is Request.PLAIN:
            return port_check_of(monitor, monitor.port) if is_website_check(monitor) else monitor
        request = named_request(monitor)
        return request.replace_unchecked(hold=False) if self.sent is Request.TRIAL else request

    @property
    def counts_plain(self) -> bool:
        if not self._memory.knows_name:
            return True
        if is_website_check(self.monitor):
            return False
        return not self._needs_name

    @property
    def alternates(self) -> bool:
        """Whether both requests count."""
        return self._memory.knows_name and self.counts_plain

    @property
    def has_main_response(self) -> bool:
        """Whether the latest response is from the request whose content is examined.

        A static default website and the application must not look like one page that changes.
        """
        prefers_named = self._has_named_reached_app or not self.counts_plain
        return (self.sent is not Request.PLAIN) == (self._memory.knows_name and prefers_named)

    def choose(self, now: float, must_wait: Callable[[], bool]) -> None:
        """Choose the request of a check that starts now. ``must_wait`` can postpone a trial."""
        if not self._memory.knows_name:
            has_begun = self._is_trial_due(now) and not must_wait() and self._begin_trial(now)
            self.sent = Request.TRIAL if has_begun else Request.PLAIN
        elif self.counts_plain:
            other = Request.NAMED if self.sent is Request.PLAIN else Request.PLAIN
            self.sent = self._next or other
        else:
            self.sent = Request.NAMED

    @property
    def _needs_name(self) -> bool:
        """Whether the servers seem not to know the host of the plain request."""
        return self._is_plain_misdirected and not self._memory.has_plain_passed

    def _is_trial_due(self, now: float) -> bool:
        if self._memory.has_plain_passed and not may_be_client_request(self.monitor):
            return False
        if self._memory.has_named_passed and self._was_trial_5xx:
            return True
        if now < self._retry_at:
            return False
        if not self._has_plain_result:
            return self._memory.has_named_passed or is_website_check(self.monitor)
        return Request.PLAIN in self._passed_at or self._needs_name

    def _begin_trial(self, now: float) -> bool:
        if not self._refusals.begin_trial(self.monitor.host, now, self.monitor.timeout_s):
            return False
        self._was_trial_5xx = False
        self._retry_at = now + self._retry_delay_s  # It may end without a result.
        return True

    def interpret(
        self, result: CheckResult, timing: Timing, *, was_connected: bool
    ) -> CheckResult | None:
        """Return the result for the vote; None if another check has to follow at once."""
        if self.sent is Request.PLAIN:
            return self._interpret_plain(result, timing, was_connected=was_connected)
        if self.sent is Request.TRIAL:
            is_refused = _is_refused(result)
            self._refusals.end_trial(self.monitor.host, timing.now, was_refused=is_refused)
            if not self._does_trial_count(result, timing):
                self._postpone_trial(result, timing.now, was_connected=was_connected)
                return None
            self._memory.knows_name = True
            self._retry_delay_s = RETRY_S_MIN
        elif self.counts_plain and self._is_front_page_missing(result):
            self._record_front_page(timing, is_missing=True)
            self._named_failed_at = math.inf
            return self._combine(Request.NAMED, PASS_RESULT, timing)
        elif was_connected and _may_have_forgotten_name(result):
            if is_website_check(self.monitor):
                self._drop_name(timing.now, was_refused=_is_refused(result))
                return None
            if self.counts_plain:
                self._suspected_refusal = result
                self._next = Request.PLAIN
                return None
        if result.healthy and is_front_page(self.monitor):
            # Only a website check accepts a 404 without the operator's ``expect``.
            is_missing = is_website_check(self.monitor) and self._is_front_page_missing(result)
            self._record_front_page(timing, is_missing=is_missing)
        if isinstance(result, HttpSuccess) and not self._has_named_reached_app:
            self._has_named_reached_app = result.origin_sign == "none"
        evidence = self._combine(Request.NAMED, result, timing)
        if result.healthy is not False or not self.counts_plain:
            self._named_failed_at = math.inf
            return evidence
        self._named_failed_at = min(self._named_failed_at, timing.started_at)
        if self._passed_at.get(Request.PLAIN, -math.inf) < self._named_failed_at:
            self._next = Request.PLAIN
            return result
        detail = f"{result.reason.detail} for {self.monitor.other_host}"
        return CheckResult(False, result.reason._replace(detail=detail))

    def _is_front_page_missing(self, result: CheckResult) -> bool:
        is_missing = result.http_status == HTTPStatus.NOT_FOUND and not result.reason.leads_to
        return is_missing and is_front_page(self.monitor)

    def _record_front_page(self, timing: Timing, *, is_missing: bool) -> None:
        self.front_page = FrontPage(is_missing, timing.started_at)
        self._missing_since = min(self._missing_since, timing.now) if is_missing else math.inf

    def accept_missing_page(self, now: float) -> None:
        """Stop requesting a front page that has long been missing, although the check is up."""
        if now >= self._missing_since + REFUSAL_GAP_S and self.alternates:
            self._drop_name(now, was_refused=False)

    def _interpret_plain(
        self, result: CheckResult, timing: Timing, *, was_connected: bool
    ) -> CheckResult | None:
        is_first = not self._has_plain_result
        self._has_plain_result = True
        self._is_plain_misdirected = was_connected and is_misdirected(result)
        if result.healthy:
            self._memory.record_plain_pass()
            if may_be_client_request(self.monitor) and not self._is_name_known_as_website:
                self._plain_traits = traits_of(result)
            result = _PORT_ONLY_RESULT if is_website_check(self.monitor) else result
        refusal, self._suspected_refusal = self._suspected_refusal, None
        if refusal is not None and result.healthy:
            self._drop_name(timing.now, was_refused=_is_refused(refusal))
        if not self.counts_plain:
            return None
        if is_first and result.healthy is False and self._is_trial_due(timing.now):
            return None  # The named request may be the only one that the server knows.
        return self._combine(Request.PLAIN, result, timing)

    def _does_trial_count(self, result: CheckResult, timing: Timing) -> bool:
        if result.healthy:
            # The operator has chosen the timeout for the plain request, which may be much faster.
            is_fast = timing.elapsed_s < self.monitor.timeout_s / 2
            return is_fast and self._has_reached_website(result)
        self._was_trial_5xx = result.http_status >= 500
        return self._was_trial_5xx and self._memory.has_named_passed

    @property
    def _is_name_known_as_website(self) -> bool:
        return has_web_port(self.monitor) or self._memory.has_named_passed

    def _has_reached_website(self, success: CheckResult) -> bool:
        """Return whether a trial has passed at the name's website, and not at a catch-all host."""
        if self._is_name_known_as_website or self._needs_name:
            return True
        plain, named = self._plain_traits, traits_of(success)
        return plain is not None and named is not None and named.differs_from(plain)

    def _drop_name(self, now: float, *, was_refused: bool) -> None:
        """Go back to trials, because the server no longer seems to know the name."""
        if was_refused:
            self._refusals.record_refusal(self.monitor.host, now)
        self._memory.knows_name = False
        self.front_page, self._missing_since = None, math.inf
        self._passed_at.pop(Request.NAMED, None)
        self._retry_at = now + self._retry_delay_s

    def _postpone_trial(self, result: CheckResult, now: float, *, was_connected: bool) -> None:
        if was_connected and is_misdirected(result):
            self._retry_delay_s = max(self._retry_delay_s, REFUSAL_GAP_S)
        self._retry_at = now + self._retry_delay_s
        self._retry_delay_s = min(2 * self._retry_delay_s, RETRY_S_MAX)
        self._next = None

    def _combine(self, request: Request, result: CheckResult, timing: Timing) -> CheckResult | None:
        """Record a result. A pass counts only while the other request passes too."""
        self._next = None
        if not result.healthy:
            self._passed_at.pop(request, None)
            self._next = request if result.healthy is False else None
            return result
        self._passed_at[request] = timing.started_at
        other = Request.NAMED if request is Request.PLAIN else Request.PLAIN
        is_other_awaited = other not in self._passed_at or self._passed_at[other] < timing.forced_at
        if self.alternates and is_other_awaited:
            self._next = other
            return None
        return result


@dataclass(frozen=True, slots=True)
class Timing:
    """The start and end of a check."""

    started_at: float
    now: float
    elapsed_s: float
    """How long it has waited for the server."""
    forced_at: float
    """Since when a new result is required, as after ``dnslbctl clear``."""


def is_misdirected(result: CheckResult) -> bool:
    """Return whether a failure may only mean that the server does not know the requested host."""
    is_broken = is_application_failure(result.reason) or result == CUT_SHORT_RESULT
    return result.healthy is False and not is_broken


def _may_have_forgotten_name(result: CheckResult) -> bool:
    """Return whether a server that has passed the named request may now reject that host."""
    reason = result.reason
    has_other_cause = reason.may_be_rate_limit or reason.kind == "certificate-expired"
    return is_misdirected(result) and not has_other_cause


def _is_refused(result: CheckResult) -> bool:
    """Return whether a jail may count the response; nginx-bad-request counts status 400."""
    status = result.http_status
    return not result.healthy and (status in BAD_HOST_CODES or is_refusal(status))
