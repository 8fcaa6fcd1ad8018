"""Follows the website checks in flight to one server, so that extra ones cannot overload it.

Besides the regular and the prompted checks, a server with many names gets only `EXTRA_CHECKS_MAX`
checks at once, or `SAMPLE_COUNT` while it is suspected (`checks.md` 6.12). It gets as many again
for ``options-path``.

A second check would keep an overload going (`checks.md` 6.3). A website of such a server therefore
gets none while it is presumed down, or while the server's latest passing website check took more
than a quarter of its ``timeout``. The price is that a slow server which then hangs leaves DNS one
``timeout`` later.
"""

from collections import defaultdict, deque

from dnslb.sources.prober.scheduling.probe import HUNG_AFTER_S, IN_FLIGHT, NEVER, SLOW_FACTOR, Probe
from dnslb.sources.prober.scheduling.websites import WebsiteKind

EXTRA_CHECKS_MAX = 4
"""The most checks, besides the regular ones, that an agent lets a server work on at once."""
SLOW_SERVER_SHARE = 0.25
"""A server is slow while its latest passing check took more than this share of its timeout."""
_RESPONSE_TIMES_KEPT = 10


class ServerLoad:
    """The checks that a server has yet to answer, and how fast it has answered the latest ones.

    A check stops counting once a later one of its `WebsiteKind` has passed, because the server is
    not busy with it. Each kind has its own response times, because files stay fast while the
    application is overloaded.
    """

    def __init__(self) -> None:
        self._checks: dict[Probe, None] = {}
        self._extra_checks: dict[Probe, None] = {}
        self._response_times_s = defaultdict[WebsiteKind, deque[float]](
            lambda: deque(maxlen=_RESPONSE_TIMES_KEPT)
        )
        self._is_slow: dict[WebsiteKind, bool] = {}

    @property
    def extra_count(self) -> int:
        """The number of extra checks that are unanswered, or have yet to be confirmed."""
        for probe in [p for p in self._extra_checks if not _is_busy(p)]:
            del self._extra_checks[probe]
        return len(self._extra_checks)

    @property
    def has_checks_in_flight(self) -> bool:
        return any(probe.state in IN_FLIGHT for probe in self._checks)

    def add_extra_check(self, probe: Probe) -> None:
        self._extra_checks[probe] = None

    def record_start(self, probe: Probe) -> None:
        self._checks = {other: None for other in self._checks if other.state in IN_FLIGHT}
        self._checks[probe] = None

    def record_result(self, probe: Probe, *, has_passed: bool) -> None:
        response_s = probe.round_trip_s or 0.0  # A timeout only displaces an old time.
        kind = probe.website_kind
        self._response_times_s[kind].append(response_s)
        if not has_passed:
            return
        self._is_slow[kind] = response_s > SLOW_SERVER_SHARE * probe.monitor.timeout_s
        started_at = probe.check.started_at
        same_kind = (other for other in self._checks if other.website_kind == kind)
        for other in [p for p in same_kind if p.check.started_at < started_at]:
            del self._checks[other]
            self._extra_checks.pop(other, None)

    def overdue_checks(self, now: float, stalled_s: float) -> list[Probe]:
        return [
            probe
            for probe in self._checks
            if probe.state in IN_FLIGHT
            if now - probe.check.started_at - probe.check.local_delay_s(stalled_s)
            >= max(HUNG_AFTER_S, self._slow_after_s(probe))
        ]

    def is_hanging(self, now: float, stalled_s: float) -> bool:
        return len(self.overdue_checks(now, stalled_s)) >= EXTRA_CHECKS_MAX

    def second_check_delay_s(self, probe: Probe) -> float:
        """Return the shortest time after which a check may be overlapped, or `NEVER`.

        Second checks of a server that is slow or presumed down would keep an overload going.
        """
        if self._is_slow.get(probe.website_kind) or probe.vote.is_presumed_down:
            return NEVER
        # The website's own response time is old, so it does not show whether the server is busy.
        return min(self._slow_after_s(probe), SLOW_SERVER_SHARE * probe.monitor.timeout_s)

    def _slow_after_s(self, probe: Probe) -> float:
        return SLOW_FACTOR * max(self._response_times_s[probe.website_kind], default=0.0)


def _is_busy(probe: Probe) -> bool:
    if probe.state == "idle":
        return probe.is_confirming and not (probe.website and probe.website.is_rejected)
    return probe.state != "removed"
