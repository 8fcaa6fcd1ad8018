"""Decides since when one check's sign of failure counts. No I/O.

A static file or a 404 may be what a server is meant to return. A sign that
`Sign.needs_change` therefore counts only if all of these hold. Each condition protects an ordinary
installation:

    the same request has passed twice without it      a standby that is a static mirror
    a file's heading has a new word of failure        a website that is converted to files one
    (`error_pages`)                                   server at a time; a page cache in files
    it has not been accepted during the past day      the end of a maintenance page

A sign that does not count is *accepted*. So is one that no other server has outdone for a day. A
file that has not been read to its end changes nothing; `whole_body` makes a later check do that.
"""

from dataclasses import dataclass

from dnslb.model.checks.response_origin import STATIC_FILE_ALERT_S
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.scheduling.peers.error_pages import failure_words_of
from dnslb.sources.prober.scheduling.peers.signs import Observation
from dnslb.sources.prober.scheduling.probe import NEVER

_ABSENT_COUNT_MIN = 2
"""One pass without the sign may be the request that fills a cache."""


@dataclass(slots=True)
class SignHistory:
    """The observations of one sign in the passes of one check."""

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
    _accepted_at: float = -NEVER
    _usual_words: tuple[str, ...] = ()
    """The words of failure in the heading of the application's page, as in "Garden maintenance"."""

    def record(
        self, observation: Observation, request: object, started_at: float, now: float
    ) -> None:
        """Record the observation of a check that began at ``started_at``."""
        if request != self._request:
            # A cache may answer the plain request, and the application the one with a query.
            self._request = request
            self._absent_count, self._accepted_at = 0, -NEVER
        page = observation.page
        if not observation.is_shown:
            self.shown_since = NEVER
            self.absent_at = started_at
            self._absent_count += 1
            if page is not None:
                self._record_usual_words(page)
        elif observation.sign.needs_change and not self._is_new(now):
            self._accept(now)
        elif page is None:
            self._count(now)
        elif page.ending != "unread":
            if failure_words_of(page.body_prefix).difference(self._usual_words):
                self._count(now)
            else:
                self._accept(now)

    def _record_usual_words(self, page: CheckResponse) -> None:
        words = failure_words_of(page.body_prefix)
        if page.ending == "unread":
            words.update(self._usual_words)  # They may be in the part that has not arrived.
        self._usual_words = tuple(words)

    def _is_new(self, now: float) -> bool:
        if self.shown_since != NEVER:
            return now - self.counted_at < STATIC_FILE_ALERT_S
        return (
            self._absent_count >= _ABSENT_COUNT_MIN
            and now - self._accepted_at >= STATIC_FILE_ALERT_S
        )

    def _accept(self, now: float) -> None:
        self.shown_since = NEVER
        self._accepted_at = now

    def _count(self, now: float) -> None:
        if self.shown_since == NEVER:
            self.shown_since = self.counted_at = now
