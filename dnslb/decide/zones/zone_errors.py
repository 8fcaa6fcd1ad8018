"""The failed requests of one zone, and the back-off that follows from them.

After a failed write, dnslb reads the zone again, and only the changes of that write wait for their
next attempt (`guard.md` 3.18). The whole zone waits after a write only if the provider asks for
that.

While a failed withdrawal is dormant (`quarantine.py`), `zone-error` stops firing, but its incident
stays open for up to ten minutes. If the loss of the lease has cancelled a write, that alert is only
a warning.
"""

from dataclasses import dataclass, field, replace

from dnslb.decide.zones.failure_backoff import FailureStreak, backoff_s, extend_streak
from dnslb.decide.zones.quarantine import RefusalQuarantine
from dnslb.model.current_time import Now
from dnslb.model.dns.records import (
    Failure,
    Plan,
)

_LEASE_RETRY_S = 0.05
"""The delay before a retry if a write was not sent because the lease may have been lost."""


@dataclass(slots=True)
class ZoneErrors:
    """The consecutive failures of a zone's marker requests, reads and writes.

    The whole zone backs off after a failed claim or read, but only the affected changes after a
    failed write. A zone that can be read may still refuse writes, so only a successful write, or
    having nothing left to write, clears ``write``.
    """

    marker: FailureStreak | None = None
    read: FailureStreak | None = None
    write: FailureStreak | None = None
    _dormant: tuple[FailureStreak, float] | None = None
    """``write`` while unknown health leaves nothing to retry, and since when that is so."""
    quarantine: RefusalQuarantine = field(default_factory=RefusalQuarantine)
    backoff_end_mono: float = float("-inf")
    """The end of the back-off after a failure."""

    @property
    def current_failure(self) -> FailureStreak | None:
        """The zone's current failure, including a quarantined RRset's; None if there is none.

        It dates from the oldest streak, so that a further failure never lowers an alert's severity.
        Calls that dnslb itself cancelled count only if nothing else fails.
        """
        streaks = (self.marker, self.read, self.write)
        failures = [s for s in (*streaks, self.quarantine.oldest_failure) if s is not None]
        if not failures:
            return None
        failures = [streak for streak in failures if not streak.is_cancelled] or failures
        oldest = min(failures, key=lambda streak: streak.since_mono)
        return replace(failures[0], since_wall=oldest.since_wall, since_mono=oldest.since_mono)

    @property
    def refused_names(self) -> tuple[str, ...]:
        """The names that the provider refuses; empty while the whole zone is failing."""
        is_failing = self.marker or self.read or self.write
        return () if is_failing else self.quarantine.refused_names

    def clear(self) -> None:
        """Forget all failures. The zone's back-off continues."""
        self.marker = self.read = self.write = self._dormant = None
        self.quarantine.clear()

    def end_backoff(self) -> None:
        self.backoff_end_mono = float("-inf")
        self.quarantine.end_backoff()

    def retry_after_external_change(self) -> None:
        """End the back-off of refused changes, and that of a failed claim or read."""
        self.quarantine.end_backoff()
        if self.marker or self.read:
            self.backoff_end_mono = float("-inf")

    def defer_for_lease(self, now: Now) -> None:
        """Delay the next request briefly, because the last one was not sent for lack of a lease."""
        self.backoff_end_mono = max(self.backoff_end_mono, now.mono + _LEASE_RETRY_S)

    def record_marker_failure(self, failure: Failure, now: Now) -> None:
        """Record a failure to read or claim the ownership marker, and back off."""
        self.marker = extend_streak(self.marker, failure, now)
        self._back_off(self.marker, failure, now)

    def clear_marker_failures(self) -> None:
        self.marker = None

    def record_read_failure(self, failure: Failure, now: Now) -> None:
        self.read = extend_streak(self.read, failure, now)
        self._back_off(self.read, failure, now)

    def record_read_success(self) -> None:
        if self.read and not (self.marker or self.write):
            self.backoff_end_mono = float("-inf")
        self.read = None

    def _back_off(self, streak: FailureStreak, failure: Failure, now: Now) -> None:
        """Delay all requests for this zone until the back-off for ``failure`` has ended."""
        until_mono = now.mono + backoff_s(streak.failures, failure, prompt_retries=1)
        self.backoff_end_mono = max(self.backoff_end_mono, until_mono)

    def record_write_failure(self, plan: Plan, failure: Failure, now: Now) -> None:
        """Make the plan's changes back off, and the zone too if the provider asks for a wait."""
        if not self.quarantine.dormant_names.isdisjoint(c.key.name for c in plan.changes):
            self._resume_write_errors(now)
        if self.quarantine.record_failure(plan.changes, failure, now):
            self.write = extend_streak(self.write, failure, now)
        elif self.quarantine.are_failures_explained:
            self.write = None
        if failure.kind in ("temporary", "unknown") and not failure.is_isolated:
            self.backoff_end_mono = max(self.backoff_end_mono, now.mono + backoff_s(1, failure))

    def record_write_success(self, plan: Plan, *, is_writing: bool) -> None:
        """Clear the plan's failures, and the zone's unless another write is in flight."""
        self.quarantine.record_success(plan.changes)
        self._dormant = None
        if not is_writing:
            self.write = None

    def clear_write_failures(self, now: Now, *, is_writing: bool) -> None:
        """Clear write failures, because nothing is left to write. Dormant ones are set aside."""
        if not self.quarantine.dormant_names:
            self.quarantine.clear()
            self._dormant = None
        else:
            self.quarantine.end_backoff()
            if self.write is not None and not is_writing:
                self._dormant = (self.write, now.mono)
        if not is_writing:
            self.write = None

    def _resume_write_errors(self, now: Now) -> None:
        """Continue the dormant errors. The time without retries does not count as failing."""
        if self._dormant is not None:
            streak, dormant_mono = self._dormant
            since_mono = streak.since_mono + now.mono - dormant_mono
            if self.write is None or since_mono < self.write.since_mono:
                self.write = replace(streak, since_mono=since_mono)
            self._dormant = None
