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
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Literal

from dnslb.model.checks.http_options import HttpOptions
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.websites import WebsiteValues

REFUSAL_GAP_S = 60.0
TRIAL_RETRY_S = 3600.0
"""The time until a trial is repeated whose failure may have had nothing to do with the method."""

Method = Literal["GET", "OPTIONS"]
Answer = Literal["pass", "failure", "refusal", "unclear"]


def may_use_options(monitor: Monitor) -> bool:
    """Return whether a check requests a website's front page, in the way that clients do."""
    is_get = monitor.http is None or monitor.http.method == "GET"
    return monitor.kind == "website" and monitor.path == "/" and is_get


def as_options_request(monitor: Monitor) -> Monitor:
    """Return the check to run in place of ``monitor``. It follows the same redirects."""
    http = replace(monitor.http or HttpOptions(), method="OPTIONS", body="")
    return monitor.replace_unchecked(http=http, expect=Monitor.expect)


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

    @property
    def has_passed(self) -> bool:
        return self._holds("passed")

    @property
    def is_failing(self) -> bool:
        """Whether the latest OPTIONS request failed, so that no GET can show a recovery."""
        return self._holds("failing")

    def is_usable(self, now: float) -> bool:
        """Return whether regular checks may send OPTIONS, if only as a trial."""
        may_try = now >= self._retry_at and not (self.is_static or self._holds(self._refusal))
        return self.front_page is not None and (self.has_passed or may_try)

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
        had_passed = self.has_passed
        counts = answer == "pass" or (answer == "failure" and had_passed)
        self._store("passed", is_true=counts)
        self._store("failing", is_true=counts and answer == "failure")
        if not (counts or had_passed):
            self._store(self._refusal, is_true=answer == "refusal")
            self._retry_at = now + TRIAL_RETRY_S

    @property
    def _refusal(self) -> str:
        return f"refused {self._generation}"

    def _holds(self, fact: str) -> bool:
        return bool(self._stored.get(f"{self._key} OPTIONS {fact}"))

    def _store(self, fact: str, *, is_true: bool) -> None:
        if is_true != self._holds(fact):
            self._stored[f"{self._key} OPTIONS {fact}"] = is_true
