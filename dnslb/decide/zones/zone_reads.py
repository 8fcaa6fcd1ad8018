"""When one zone was read, and whether it must be read again."""

from dataclasses import dataclass

from dnslb.model.current_time import Now


@dataclass(slots=True)
class ZoneReads:
    """The last successful read of a zone, and the read in flight."""

    last_mono: float | None = None
    last_wall: float | None = None
    not_before_mono: float = float("-inf")
    """The earliest time at which the zone may be read.

    Before then, a previous leader's write may still be in flight.
    """
    is_stale: bool = True
    """Whether the zone must be read again before it is written."""
    is_in_flight: bool = False
    _is_obsolete: bool = False
    """Whether the read in flight was requested under an earlier lease, and must be ignored."""
    may_have_changed: bool = False
    """Whether someone else may have changed the zone since its last read was requested.

    This does not stop writes, because each write is checked against the zone's current contents.
    """

    @property
    def is_current(self) -> bool:
        """Whether the cached records are current enough for planning changes.

        A periodic re-read in progress does not prevent planning, because a zone's reads and writes
        run in the order in which they were requested.
        """
        return not self.is_stale and self.last_mono is not None

    @property
    def is_read_under_lease(self) -> bool:
        """Whether the cached records include every write of the previous lease holders."""
        return self.last_mono is not None and self.last_mono >= self.not_before_mono

    def mark_stale(self) -> None:
        self.is_stale = True

    def mark_possibly_changed(self) -> None:
        self.may_have_changed = True

    def on_lease_acquired(self, not_before_mono: float) -> None:
        """Require a new read; one in flight may have missed the previous leader's last write."""
        self.is_stale = True
        self.not_before_mono = not_before_mono
        self._is_obsolete = self.is_in_flight

    def begin(self) -> None:
        """Record that a read of the zone has started.

        If the zone changes after this, it needs another read.
        """
        self.is_in_flight = True
        self.may_have_changed = False

    def record_success(self, now: Now) -> bool:
        """End the read in flight, and return whether its result counts."""
        self.is_in_flight = False
        if self._is_obsolete:
            self._is_obsolete = False
            return False
        self.last_mono = now.mono
        self.last_wall = now.wall
        self.is_stale = now.mono < self.not_before_mono
        return True

    def record_failure(self) -> None:
        self.is_in_flight = self._is_obsolete = False
        self.is_stale = True
