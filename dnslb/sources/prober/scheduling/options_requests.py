"""Lets some regular checks of a website send ``OPTIONS /``, which a cache passes on.

A cache can serve ``GET /`` long after the application has failed. An OPTIONS request takes the
place of a regular check, so it adds no load. It counts only once it has passed on that server,
because many websites refuse the method. Until then it is a *trial*.

| response to OPTIONS | in a trial                | after a pass                                 |
|---------------------|---------------------------|----------------------------------------------|
| 2xx                 | a pass                    | a pass                                       |
| 5xx, or a timeout   | a new trial an hour later | a failure, until OPTIONS gets another answer |
| 3xx, 4xx or 501     | no OPTIONS until `learn`  | a new trial                                  |
| 429, or no HTTP     | a new trial an hour later | a new trial                                  |

A GET follows every response that does not count. Refusals can earn a ban, so an address gets no
trial for `REFUSAL_GAP_S` after one. `Address` chooses the method of each check.

A failure outlasts the website's check, which detection may replace with one on the other port.
``dnslbctl learn`` ends it only if the website fails on all of its servers.
"""

import math
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Literal

from dnslb.model.checks.http_options import HttpOptions
from dnslb.model.checks.monitor import HTTP_PORTS, Monitor
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.websites import WebsiteValues, website_key

REFUSAL_GAP_S = 60.0
TRIAL_RETRY_S = 3600.0
"""The time until a trial is repeated whose failure may have had nothing to do with the method."""
_ANSWERED_RANGES = (200, 299, 400, 428, 430, 499, 501, 501)
"""A refusal must not fail the request, or a retry would provoke another; see `RETRY_RESULT`."""

type Method = Literal["GET", "OPTIONS"]
type Answer = Literal["pass", "failure", "refusal", "unclear"]


def may_use_options(monitor: Monitor) -> bool:
    """Return whether a check requests a website's front page, in the way that clients do."""
    is_get = monitor.http is None or monitor.http.method == "GET"
    return monitor.kind == "website" and monitor.path == "/" and is_get


def as_options_request(monitor: Monitor) -> Monitor:
    """Return the check to run in place of ``monitor``. It follows the same redirects."""
    http = replace(monitor.http or HttpOptions(), method="OPTIONS", body="")
    return monitor.replace_unchecked(http=http, expect=_ANSWERED_RANGES)


def as_options_failure(result: CheckResult) -> CheckResult:
    detail = f"{result.reason.detail} for OPTIONS /"
    return CheckResult(False, result.reason._replace(detail=detail))


def classify(result: CheckResult) -> Answer:
    status = result.http_status
    if 200 <= status < 300:
        return "pass"
    is_server_error = status >= 500 and status != HTTPStatus.NOT_IMPLEMENTED
    if is_server_error or result.reason.kind == "timeout":
        return "failure"
    return "unclear" if status in (0, HTTPStatus.TOO_MANY_REQUESTS) else "refusal"


@dataclass(slots=True, eq=False)
class WebsiteOptions:
    """What OPTIONS requests have shown about one website on one server.

    ``_stored`` keeps that across restarts, under keys that begin with ``_key``. A refusal holds
    only for one `Monitor.generation`, so that ``dnslbctl learn`` ends it.
    """

    _stored: WebsiteValues[bool] = field(repr=False)
    _key: str
    _other_port_key: str
    """The key of the same website over the other protocol, HTTP or HTTPS."""
    _generation: int
    front_page: CheckResult | None = None
    """The result of the latest GET, if that was a 2xx."""
    is_static: bool = False
    """Whether the web server itself gave that response, and so would only refuse OPTIONS."""
    next_method: Method | None = None
    """What the next check has to send, unless OPTIONS is failing; None if that is open."""
    is_cached: bool = False
    """Whether a cache seemed to give the latest response to OPTIONS."""
    _retry_at: float = -math.inf
    _answered_at: float = -math.inf

    @classmethod
    def of(cls, monitor: Monitor, stored: WebsiteValues[bool]) -> WebsiteOptions:
        other_port = HTTP_PORTS["http" if monitor.protocol == "https" else "https"]
        other_port_key = website_key(monitor.replace_unchecked(port=other_port))
        return cls(stored, website_key(monitor), other_port_key, monitor.generation)

    @property
    def has_passed(self) -> bool:
        return self._holds("passed")

    @property
    def was_tried(self) -> bool:
        return self._get(self._key, "passed") is not None

    @property
    def is_failing(self) -> bool:
        """Whether the latest OPTIONS request failed, so that no GET can show a recovery."""
        return self._holds("failing") or self._inherits_failure

    @property
    def _inherits_failure(self) -> bool:
        """Whether OPTIONS has failed on the other port, and this one has yet to answer it."""
        if self._answered_at != -math.inf or (self.was_tried and not self.has_passed):
            return False
        return bool(self._get(self._other_port_key, "failing"))

    @property
    def has_failed_before_learn(self) -> bool:
        """Whether ``learn`` has been run during the failure, which `keep_failure` settles."""
        return self._holds("failing") and not self._holds(f"failed {self._generation}")

    def is_usable(self, now: float) -> bool:
        """Return whether regular checks may send OPTIONS, if only as a trial."""
        may_try = now >= self._retry_at and self._may_accept_options
        return self.front_page is not None and (self.has_passed or may_try)

    def may_hide_failure(self, since_at: float) -> bool:
        """Return whether a cache may have served the latest GET, unlike any request since then."""
        if self.front_page is None or self._answered_at > since_at:
            return False
        return self.has_passed or self._may_accept_options

    @property
    def _may_accept_options(self) -> bool:
        return not (self.is_static or self._holds(self._refusal))

    def record_get(self, result: CheckResult) -> None:
        status = result.http_status
        is_page = result.healthy and 200 <= status < 300
        sign = result.origin_sign if is_page and isinstance(result, HttpSuccess) else None
        self.is_static = sign in ("file", "proxy")
        # The response itself would take too much memory for thousands of websites.
        self.front_page = (
            CheckResult(True, result.reason._replace(status=status)) if is_page else None
        )

    def record_answer(self, answer: Answer, now: float) -> None:
        had_passed = self.has_passed or self.is_failing
        is_failure = answer == "failure" and had_passed
        if is_failure and not self._holds("failing"):
            self.keep_failure()
        self._answered_at = now
        self._stored[f"{self._key} OPTIONS passed"] = is_failure or answer == "pass"
        self._store(self._key, "failing", is_true=is_failure)
        if not (had_passed or answer == "pass"):
            self._store(self._key, self._refusal, is_true=answer == "refusal")
            self._retry_at = now + TRIAL_RETRY_S

    def keep_failure(self) -> None:
        self._store(self._key, f"failed {self._generation}", is_true=True)

    def forget(self) -> None:
        """Let OPTIONS count again, on either port, only after a new pass."""
        for key in (self._key, self._other_port_key):
            self._store(key, "passed", is_true=False)
            self._store(key, "failing", is_true=False)

    @property
    def _refusal(self) -> str:
        return f"refused {self._generation}"

    def _holds(self, fact: str) -> bool:
        return bool(self._get(self._key, fact))

    def _get(self, key: str, fact: str) -> bool | None:
        return self._stored.get(f"{key} OPTIONS {fact}")

    def _store(self, key: str, fact: str, *, is_true: bool) -> None:
        if is_true != bool(self._get(key, fact)):
            self._stored[f"{key} OPTIONS {fact}"] = is_true
