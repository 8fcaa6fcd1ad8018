"""Decides whether a response to a website check is the website's own, or may be a limiter's.

A *rejection* is a 429 or 403 that the website does not usually pass with, or a 503 within `PAUSE_S`
of another check's admitted request. It is no evidence: the vote stays as it is, and the check is
repeated after a pause that grows (`checks.md` 6.6). If the website then gives another response,
that confirms a limiter. A 503 is no rejection if the website is already down and no limiter is
confirmed, because it would slow the checks of the others.

`limiter_rules.py` says when rejections become failures. These details complete it:

- A status that is listed in ``expect`` is an ordinary pass.
- The usual status is the last one that this process has seen. Without one, the check's
  `Monitor.usual_statuses` apply, which are stored with the name's detected check.
- Before those are known, a lasting 429 passes if the website has never responded otherwise, as on a
  Vault standby. An error or a hang counts as another response; the website is then expected to
  return what it usually does on the other addresses.
- `PATIENCE_S` counts from the website's first rejection, or from that of its address if the address
  has rejected everything since.
- A 403 that has counted as a failure confirms no limiter when it ends. It starts no quiet period
  while other websites on the address pass.
- A failure that stands for a limiter's response has no status code, so that detection cannot learn
  that status.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from sys import intern
from typing import Literal, NamedTuple, Protocol

from dnslb.model.balancers.auto_checks.kinds import is_options_check, is_paced_url
from dnslb.model.checks.check_failure_reason import LIMITER_ADVICE
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.limiter_rules import PATIENCE_S, QUIET_S, is_own_status
from dnslb.sources.prober.result import REFUSED, CheckResult, failed, inconclusive
from dnslb.sources.prober.scheduling.request_budget import RequestBudget, jitter
from dnslb.sources.prober.scheduling.vote import MonitorVote

type WebsiteKind = Literal["file", "application"]
"""What serves a website's page. Whatever is not known to be a file counts as the application."""

_NEVER_WORKED = -1
"""The usual status of a website that has only failed, after accepting the connection."""
_CLOCK_MARGIN_S = 0.01
"""A check that is timed for the end of `PATIENCE_S` may start slightly early."""


class WebsiteValues[T](Protocol):
    """A value for each website, by `Website.key`."""

    def get(self, key: str, /) -> T | None: ...

    def __setitem__(self, key: str, value: T, /) -> None: ...


class WebsiteMemory(NamedTuple):
    """The values that outlast a restart; see `dnslb.sources.prober.website_store`."""

    former_statuses: Mapping[str, int]
    working: WebsiteValues[bool]


@dataclass(slots=True, eq=False)
class Website:
    """One URL on one address. It outlives its checks, which detection replaces."""

    key: str
    budget: RequestBudget
    _memory: WebsiteMemory = field(repr=False)
    on_all_addresses: Sequence[Website] = field(default=(), repr=False)
    """The same URL on each address, including this one."""
    detected_statuses: tuple[int, ...] | None = None
    """The `Monitor.usual_statuses` of its check."""
    kind: WebsiteKind = field(init=False)
    _seen_status: int = 0
    rejected_since: float = math.inf
    """Since when every response has been a rejection."""
    _patience_ends_at: float = math.inf
    _rejected_status: int = 0
    _is_own_failure: bool = False
    """Whether those rejections have counted as the website's own, and so confirm no limiter."""

    def __post_init__(self) -> None:
        self.kind = "file" if self._memory.working.get(self._file_key) else "application"

    @property
    def _file_key(self) -> str:
        return f"{self.key} is a file"

    def record_kind(self, success: HttpSuccess) -> None:
        """Learn the kind from a pass. A cached copy does not show what has produced the page."""
        origin = success.origin_sign
        kind: WebsiteKind = "file" if origin == "file" else "application"
        if kind != self.kind and origin not in (None, "cache", "stale"):
            self.kind = kind
            self._memory.working[self._file_key] = kind == "file"

    @property
    def is_rejected(self) -> bool:
        return self.rejected_since != math.inf

    @property
    def has_worked(self) -> bool | None:
        """Whether it has passed, and since then failed only with its server; None if not known."""
        return self._memory.working.get(self.key)

    @has_worked.setter
    def has_worked(self, value: bool) -> None:
        self._memory.working[self.key] = value

    @property
    def _usual_status(self) -> int:
        """The latest status below 500 that was the website's own, or else `_NEVER_WORKED` or 0."""
        if self._seen_status or self.detected_statuses is not None:
            return self._seen_status
        return self._memory.former_statuses.get(self.key, 0)

    @property
    def _is_new(self) -> bool:
        """Whether nothing is known about its responses, so that a lasting one may be usual."""
        return not self._usual_status and self.detected_statuses is None

    def _is_usual(self, status: int) -> bool:
        if self._usual_status <= 0 and self.detected_statuses is not None:
            return status in self.detected_statuses
        websites = self.on_all_addresses if self._usual_status == _NEVER_WORKED else (self,)
        return any(website._usual_status == status for website in websites)

    def is_rejection(
        self, vote: MonitorVote, result: CheckResult, now: float, *, is_hurried: bool
    ) -> bool:
        """Return whether a limiter may have given ``result``.

        ``is_hurried`` is whether the request closely followed one that was admitted.
        """
        status = result.http_status
        if status == HTTPStatus.SERVICE_UNAVAILABLE:
            # The failures of a website that is down must not slow the checks of the others.
            is_expected = vote.state == "down" and self.budget.limiter_status(now) != status
            return is_hurried and not result.healthy and not is_expected
        if status not in (HTTPStatus.FORBIDDEN, HTTPStatus.TOO_MANY_REQUESTS):
            return False
        if not result.healthy:
            return True
        if self._is_usual(status) or vote.monitor.has_own_expect or is_paced_url(vote.monitor):
            return False
        # Detection has chosen a check that accepts 403, so the website may always have returned it.
        return status == HTTPStatus.TOO_MANY_REQUESTS or not self._is_new

    def record_response(self, result: CheckResult, now: float) -> None:
        """Record a result that is no rejection."""
        status = result.http_status or (HTTPStatus.OK.value if result.healthy else 0)
        if not status and result.reason != REFUSED:
            return  # A limiter may also drop connections, or let one request through to a hang.
        if status:
            self.budget.record_response()
        if result.healthy or 0 < status < HTTPStatus.INTERNAL_SERVER_ERROR:
            self.budget.admitted_at = now
            self._seen_status = status
        if (
            self.is_rejected
            and status not in (0, self._rejected_status)
            and not self._is_own_failure
        ):
            self.budget.confirm_limiter(self._rejected_status, self.rejected_since, now)
        self.forget_rejection()

    def forget_rejection(self) -> None:
        """End the rejections without confirming a limiter."""
        self.rejected_since = math.inf
        self._is_own_failure = False

    def record_failure(self) -> None:
        """Record a failure after the connection was accepted, so that no rejection can end it."""
        if not self._usual_status:
            self._seen_status = _NEVER_WORKED

    def record_rejection(self, result: CheckResult, now: float) -> None:
        status = self._rejected_status = result.http_status
        if not self.is_rejected:
            self.rejected_since = now
            self._patience_ends_at = min(self.budget.rejecting_since, now) + PATIENCE_S
            # A website that is known to be forbidden needs no patience again.
            self._is_own_failure = status == self._usual_status == HTTPStatus.FORBIDDEN
            # A ban outlasts a pause.
            if status != HTTPStatus.FORBIDDEN and not self.has_outlasted_patience(now):
                self.budget.pause(now)
        if self._has_outlasted_quiet(status, now):
            self._patience_ends_at = now
        # A few suspended websites must not stop the checks of all others on their address.
        if not (self._is_own_failure and self.budget.admitted_at > now - PATIENCE_S):
            self.budget.record_rejection(now)

    def _has_outlasted_quiet(self, status: int, now: float) -> bool:
        is_own = is_own_status(status, after_pause_s=QUIET_S)
        return is_own and self.budget.rejects_despite_quiet(now)

    def has_outlasted_patience(self, now: float) -> bool:
        return self._is_own_failure or now >= self._patience_ends_at - _CLOCK_MARGIN_S

    def is_in_doubt(self, now: float) -> bool:
        """Return whether the website is rejected, and another rejection would be no evidence."""
        return self.is_rejected and not self.has_outlasted_patience(now)

    def repeat_at(self, now: float) -> float:
        """Return when to repeat a rejected check. The delay grows, up to `PATIENCE_S`."""
        if self.has_outlasted_patience(now):
            return math.inf if self._is_own_failure else now + PATIENCE_S
        delay_s = jitter(now) * (now - self.rejected_since)
        return min(now + delay_s, self._patience_ends_at)

    def conclude(
        self,
        vote: MonitorVote,
        result: CheckResult,
        works_elsewhere: Callable[[], bool],
        now: float,
    ) -> CheckResult:
        """Return the result that stands for a rejection which has outlasted the patience.

        A failure that is not the check's own has no status code, so detection cannot learn it.
        """
        status = result.http_status
        is_confirmed = self.budget.limiter_status(now) == status and not self._is_own_failure
        if not is_confirmed and status != HTTPStatus.TOO_MANY_REQUESTS:
            self._is_own_failure = True
            if result.healthy and self._usual_status == _NEVER_WORKED:
                return failed(f"status {status} after earlier failures; {LIMITER_ADVICE}")
            if result.healthy:
                usual = self._usual_status or "the detected one"
                return failed(f"status {status} instead of {usual}; {LIMITER_ADVICE}")
            if status == HTTPStatus.FORBIDDEN:
                self._seen_status = status
            return result
        if not is_confirmed and result.healthy and self._is_new:
            self.record_response(result, now)
            return result
        text = f"status {status} persists; {LIMITER_ADVICE}"
        if vote.is_out or self._has_outlasted_quiet(status, now) or works_elsewhere():
            return failed(text)
        return inconclusive(text)


def server_key(monitor: Monitor) -> str:
    """Return the key under which the health of a check's `Sample` is stored."""
    return f"{monitor.host_port} {'OPTIONS' if is_options_check(monitor) else 'GET'}"


def website_key(monitor: Monitor) -> str:
    """Return the `Website.key` of a check, which is stored."""
    host = monitor.other_host or monitor.host_header
    return intern(f"{server_key(monitor)} {host}{monitor.path}")
