"""Decides when a check reads its response to the end, to notice one that is cut short. No I/O.

A check is usually decided by the status line. If the end of the response had not arrived by then, a
later check waits for it: at most every `READ_GAP_S`, and rarely enough that the traffic at most
doubles. A response that is still arriving at the limit passes.

A cut fails the check only if its URL has had a complete response, on any server. Otherwise a
hand-written health endpoint with a wrong ``Content-Length`` would take all servers out of DNS.
Every check of a failed endpoint reads to the end. That mark is stored, so a restart keeps it down.

The limit of a read is 2 s, half of ``interval`` or ``timeout``, or 8 MiB.
"""

import math
from dataclasses import dataclass

from dnslb.model.balancers.auto_checks.kinds import url_on_any_server
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web.codec import CUT_SHORT_RESULT
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.websites import WebsiteValues, website_key

READ_GAP_S = 10.0
UNFINISHED_GAP_S = 600.0
"""The gap after a response that was still arriving at the limit, such as a stream of events."""
USUAL_BYTES = 128 * 1024
"""What a server sends of a large page in any check: Linux's default receive buffer."""


def cut_short_key(monitor: Monitor) -> str:
    return f"{website_key(monitor)} is cut short"


@dataclass(slots=True, eq=False)
class BodyReads:
    """The reads of one monitor's responses."""

    _stored: WebsiteValues[bool]
    _key: str
    is_failing: bool = False
    wants_end: bool = False
    """Whether the next check reads to the end."""
    _due_at: float = -math.inf

    @classmethod
    def of(cls, monitor: Monitor, stored: WebsiteValues[bool]) -> BodyReads:
        key = cut_short_key(monitor)
        is_failing = bool(stored.get(key))
        return cls(stored, key, is_failing, wants_end=is_failing)

    def interpret(
        self, monitor: Monitor, success: HttpSuccess, complete_urls: set[object], now: float
    ) -> CheckResult:
        """Return the result for a response with a healthy status.

        ``complete_urls`` has the URLs, without their address, that have had a complete response.
        """
        if now < self._due_at and not self.wants_end:
            return success
        url = monitor.other_host, *url_on_any_server(monitor)
        ending = success.response.ending
        if ending == "cut" and (self.is_failing or url in complete_urls):
            self._set_failing(True)
            return CUT_SHORT_RESULT
        if ending == "unread":
            self.wants_end = True
            return success
        self._set_failing(False)
        if ending == "complete":
            complete_urls.add(url)
        gap_s_min = UNFINISHED_GAP_S if ending == "unfinished" else READ_GAP_S
        check_count = success.response.size_bytes // USUAL_BYTES
        self._due_at = (
            now + max(gap_s_min, check_count * monitor.interval_s) - monitor.interval_s / 2
        )
        return success

    def _set_failing(self, is_failing: bool) -> None:
        if is_failing != self.is_failing:
            self._stored[self._key] = is_failing
        self.is_failing = self.wants_end = is_failing
