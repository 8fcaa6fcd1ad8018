"""The cluster's incidents as one instance knows them: a log while it leads, else a copy. No I/O."""

from collections.abc import Callable

from dnslb.incidents.hold_down import HoldDownTracker
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.notification import Notification
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident

_BRIEF_LOSS_S_MAX = 20.0
"""After a longer time without the lease, the leader's alerts need time to be detected again."""


class ClusterIncidents:
    """Holds the cluster's log, and knows which of its incidents the shared store has.

    ``hold_down`` and ``get_shared_id`` are passed to each new `IncidentLog`.
    """

    def __init__(self, hold_down: HoldDownTracker, get_shared_id: Callable[[str], str]) -> None:
        self._hold_down = hold_down
        self._get_shared_id = get_shared_id
        self.log: IncidentLog | None = None
        """The cluster's log, while this instance leads."""
        self._copy: tuple[Incident, ...] = ()
        """The incidents as last stored, or as this instance had them when it last led."""
        self._confirmed: tuple[Incident, ...] = ()
        """The incidents that are known to be stored, besides those in the log's snapshot."""
        self._last_led: tuple[IncidentLog, float] | None = None
        """The log and the time, when this instance last led."""
        self._led_term: int | None = None
        self._took_over_mono = 0.0

    @property
    def incidents(self) -> tuple[Incident, ...]:
        return self._copy if self.log is None else self.log.incidents

    @property
    def unstored(self) -> list[Incident]:
        """The incidents in this leader's log that it does not know to be stored."""
        if self.log is None:
            return []
        stored_ids = {i.id for i in (*self._confirmed, *self.log.snapshot)}
        return [i for i in self.log.incidents if i.id not in stored_ids]

    def led_s(self, now: Now) -> float:
        """Return for how long this instance has had the log."""
        return 0.0 if self.log is None else now.mono - self._took_over_mono

    def set_stored(self, incidents: tuple[Incident, ...]) -> None:
        self._copy = incidents
        self._confirmed = incidents

    def lead(self, get_term: Callable[[], int | None], now: Now) -> None:
        """Take over the log, unless this instance has it. Call this with each update as leader."""
        if self.log is None:
            term = get_term()
            self.log = self._interrupted_log(term, now) or self._restored_log(now)
            self._led_term = term
            self._took_over_mono = now.mono
            self._confirmed = self._copy
        self._last_led = (self.log, now.mono)

    def _interrupted_log(self, term: int | None, now: Now) -> IncidentLog | None:
        """Return the last log after a brief loss of the lease, so that its timers continue."""
        if self._last_led is None or term != self._led_term:
            return None
        log, led_mono = self._last_led
        is_brief = now.mono - led_mono <= _BRIEF_LOSS_S_MAX
        return log if is_brief and log.incidents == self._copy else None

    def _restored_log(self, now: Now) -> IncidentLog:
        log = IncidentLog(self._copy, now, self._hold_down, self._get_shared_id)
        log.snapshot = ()  # An earlier term may have ended before it stored them.
        return log

    def step_down(self) -> list[Incident]:
        """Give up the log, and remove and return the incidents that the next leader may lack."""
        if self.log is None:
            return []
        unstored = self.unstored
        for incident in unstored:
            self.log.forget_incident(incident.id)
            self._copy = tuple(i for i in self._copy if i.id != incident.id)
        self.log = None
        return unstored

    def record_delivery(self, message: Notification, now: Now) -> None:
        """Record a delivery, also of a message that was sent before the lease was lost."""
        log = self.log or IncidentLog(self._copy, now)
        log.record_delivery(message, now)
        self._copy = log.incidents

    def forget_resolved(self) -> None:
        """Stop counting the resolved incidents as stored, since a later one may have their id."""
        ids = {incident.id for incident in self.incidents}
        self._confirmed = tuple(i for i in self._confirmed if i.id in ids)

    def update_copy(self) -> None:
        """Keep the log's incidents for when this instance stops leading."""
        self._copy = self.incidents
