"""Spaces out the HTTP requests to a server that may have a rate limit. No I/O.

A redirect, or several checks of one server, sends requests within milliseconds. A limit without a
burst, as in nginx's ``limit_req``, rejects all but the first. Servers that have not returned such a
status are not paced, because that would delay their checks for nothing.

It serves the URL checks that keep their quick retry. All others have a `RequestBudget`. These
checks have no rejections, because a Patroni replica returns 503 by design, and a Vault standby 429
(`checks.md` 6.14). After such a status, their requests are only spaced out.
"""

from dataclasses import dataclass
from http import HTTPStatus

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.result import CheckResult

REQUEST_GAP_S = 0.25
"""The time between requests to a paced server, unless the check's interval is too short for it."""
WAIT_S_MAX = 1.0
"""A request that would have to wait longer is sent at once, so that failures are still noticed."""
PACING_DURATION_S = 600.0
"""How long a server stays paced after it last rejected a request, or one had to wait."""


@dataclass(slots=True)
class _PacedServer:
    next_slot_at: float
    until: float


class RequestPacer:
    """Assigns start times to the requests to each paced server, by address."""

    def __init__(self) -> None:
        self.servers: dict[str, _PacedServer] = {}

    def record_result(self, monitor: Monitor, result: CheckResult, now: float) -> None:
        """Record the end of a check. A rate limit can also cause a pass, with status 429."""
        if not result.healthy:
            self.record_failure(monitor, result.reason, now)
        elif result.http_status == HTTPStatus.TOO_MANY_REQUESTS:
            self._record_rejection(monitor, now)

    def record_failure(self, monitor: Monitor, reason: Reason, now: float) -> None:
        """Start pacing a server if ``reason`` may be its rate limit."""
        if reason.may_be_rate_limit:
            self._record_rejection(monitor, now)
        elif reason.kind == "refused" and (server := self.servers.get(monitor.host)):
            server.next_slot_at = now  # The request did not arrive, so the next one need not wait.

    def _record_rejection(self, monitor: Monitor, now: float) -> None:
        """Start or continue pacing a server whose rate limit may have rejected a request."""
        server = self.servers.get(monitor.host)
        next_slot_at = max(now + _slot_gap_s(monitor), server.next_slot_at if server else now)
        self.servers[monitor.host] = _PacedServer(next_slot_at, now + PACING_DURATION_S)

    def is_paced(self, monitor: Monitor, now: float) -> bool:
        """Return whether a request that starts now would be given a turn."""
        server = self.servers.get(monitor.host)
        return server is not None and server.next_slot_at - WAIT_S_MAX <= now < server.until

    def reserve_slot(self, monitor: Monitor, now: float) -> float:
        """Reserve the next turn at the monitor's server, and return how long to wait for it."""
        if not self.is_paced(monitor, now):
            return 0.0
        server = self.servers[monitor.host]
        if server.next_slot_at > now:
            server.until = now + PACING_DURATION_S
        slot_at = max(now, server.next_slot_at)
        server.next_slot_at = slot_at + _slot_gap_s(monitor)
        return slot_at - now

    def forget_expired(self, now: float) -> None:
        self.servers = {host: server for host, server in self.servers.items() if now < server.until}


def _slot_gap_s(monitor: Monitor) -> float:
    return min(REQUEST_GAP_S, monitor.interval_s / 4)
