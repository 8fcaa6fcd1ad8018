"""Decides since when one check's sign of failure counts. No I/O.

A static file or a proxy's 404 may be what a server is meant to return. A sign that
`Sign.needs_change` therefore counts only if all of these hold. Each condition protects an ordinary
installation:

    the same request has passed twice without it      a standby that is a static mirror
    a file is older than the first of those passes,   a website that is converted to files one
    or older than a day                               server at a time; a page cache in files
    a file lacks the title of the application's page  such a conversion, with older files
    it has not been accepted during the past day      the end of a maintenance page

A sign that does not count is *accepted*. So is one that no other server has outdone for a day.
"""

from dataclasses import dataclass

from dnslb.model.checks.response_origin import STATIC_FILE_ALERT_S
from dnslb.sources.prober.scheduling.peers.signs import Observation
from dnslb.sources.prober.scheduling.probe import NEVER

_ABSENT_COUNT_MIN = 2
"""One pass without the sign may be the request that fills a cache."""


@dataclass(slots=True)
class SignHistory:
    """What the passes of one check have shown about one sign."""

    counted_at: float
    """When the sign appeared, or last failed the check."""
    is_stored: bool = False
    """Whether the agent has stored that the latest pass has failed by this sign."""
    shown_since: float = NEVER
    """When the sign appeared; `NEVER` while it does not count."""
    absent_at: float | None = None
    """When the latest pass began, if it was without the sign."""
    _request: object = None
    """Identifies the form of the request to which the next fields apply."""
    _absent_count: int = 0
    _first_absent_at: float = NEVER
    _accepted_at: float = -NEVER
    _usual_title: bytes = b""

    def record(
        self, observation: Observation, request: object, started_at: float, now: float
    ) -> None:
        """Record the observation of a check that began at ``started_at``."""
        if request != self._request:
            # A cache may answer the plain request, and the application the one with a query.
            self._request = request
            self._absent_count, self._first_absent_at, self._accepted_at = 0, NEVER, -NEVER
        if not observation.is_shown:
            self.shown_since = NEVER
            self.absent_at = started_at
            self._absent_count += 1
            self._usual_title = observation.title or self._usual_title
            self._first_absent_at = min(self._first_absent_at, started_at)
        elif observation.sign.needs_change and not self._may_be_failure(observation, now):
            self.shown_since = NEVER
            self._accepted_at = now
        elif self.shown_since == NEVER:
            self.shown_since = self.counted_at = now

    def _may_be_failure(self, observation: Observation, now: float) -> bool:
        if observation.title and observation.title == self._usual_title:
            return False
        if self.shown_since != NEVER:
            return now - self.counted_at < STATIC_FILE_ALERT_S
        return (
            self._absent_count >= _ABSENT_COUNT_MIN
            and observation.age_s > min(now - self._first_absent_at, STATIC_FILE_ALERT_S)
            and now - self._accepted_at >= STATIC_FILE_ALERT_S
        )
