"""Remembers when no instance held the lease, which the guarantee's deadline depends on."""

import math
from collections import deque

LASTING_TENURE_S = 15.0
"""A leader that lasts this long has had time to raise a critical alert and to send it."""
UNATTENDED_AFTER_S = 20.0
"""After this long without a lasting leader, every member reports failed addresses itself."""
_WAITS_KEPT_MAX = 64
_UNKNOWN_TERM = -1


class LeadershipHistory:
    """The recent leaders, as far as this instance can tell.

    A *tenure* is a time in which this instance holds the lease, or another one leads in one term.
    The times between them are *gaps*. Nothing is known about the time before this process started.
    Until it learns otherwise, an instance assumes that another one leads.
    """

    def __init__(self) -> None:
        self.revision = 0
        """Incremented with each change of the leader."""
        self.is_led_by_other = True
        self.is_last_holder = False
        """Whether no other instance is known to have led since this one acquired the lease."""
        self.started_mono = -math.inf
        """When this process started."""
        self._other_term = _UNKNOWN_TERM
        self._tenure_since_mono: float | None = None
        self._gap_since_mono: float | None = None
        self._gaps: deque[tuple[float, float]] = deque(maxlen=_WAITS_KEPT_MAX)
        # When leaders began to wait for a previous leader's write (`leadership.md` 2.4).
        self._takeovers_mono: deque[float] = deque(maxlen=_WAITS_KEPT_MAX)
        self._attended_until_mono = -math.inf

    def start(self, now_mono: float) -> None:
        """Record the start of the process; later calls have no effect."""
        if not self.revision:
            self.started_mono = now_mono
            self._begin_tenure(now_mono)
            self._attended_until_mono = now_mono + UNATTENDED_AFTER_S

    def on_lease_acquired(self, now_mono: float, *, must_wait: bool) -> None:
        self.is_led_by_other = False
        self.is_last_holder = True
        self._begin_tenure(now_mono)
        if must_wait:
            self._takeovers_mono.append(now_mono)

    def on_lease_lost(self, now_mono: float) -> None:
        self._end_tenure(now_mono)

    def on_other_leader(self, term: int | None, silent_s: float, now_mono: float) -> None:
        """Record a `LeaderChanged` event. Call this only without the lease."""
        if self.is_led_by_other:
            self._end_tenure(now_mono - silent_s)
        self.is_led_by_other = term is not None
        if term is None:
            return
        if self.is_last_holder or self._other_term not in (term, _UNKNOWN_TERM):
            self._takeovers_mono.append(now_mono)
        self.is_last_holder = False
        self._other_term = term
        self._begin_tenure(now_mono)

    def _begin_tenure(self, now_mono: float) -> None:
        self._end_tenure(now_mono)
        if self._gap_since_mono is not None and self._gap_since_mono < now_mono:
            self._gaps.append((self._gap_since_mono, now_mono))
        self._gap_since_mono = None
        self._tenure_since_mono = now_mono

    def _end_tenure(self, ended_mono: float) -> None:
        self.revision += 1
        if self._tenure_since_mono is None:
            return
        if ended_mono - self._tenure_since_mono >= LASTING_TENURE_S:
            self._attended_until_mono = ended_mono + UNATTENDED_AFTER_S
        self._gap_since_mono = max(ended_mono, self._tenure_since_mono)
        self._tenure_since_mono = None

    @property
    def _lasting_mono(self) -> float:
        """The time at which the current tenure counts as lasting; infinite in a gap."""
        if self._tenure_since_mono is None:
            return math.inf
        return self._tenure_since_mono + LASTING_TENURE_S

    def is_attended(self, now_mono: float) -> bool:
        """Return whether a lasting leader exists, or existed until recently."""
        return now_mono < self._attended_until_mono or now_mono >= self._lasting_mono

    def unattended_from(self, now_mono: float) -> float:
        """Return when the last lasting tenure ended; infinite during one."""
        if now_mono >= self._lasting_mono:
            return math.inf
        return self._attended_until_mono - UNATTENDED_AFTER_S

    def is_delegated(self, now_mono: float) -> bool:
        """Return whether another instance can be relied on to raise the guarantee's alerts."""
        return self.is_led_by_other and self.is_attended(now_mono)

    def is_interrupted(self, now_mono: float) -> bool:
        """Return whether this instance has just lost the lease, and may yet regain it."""
        return now_mono < self._interrupted_until_mono

    @property
    def _interrupted_until_mono(self) -> float:
        if not self.is_last_holder or self._gap_since_mono is None:
            return -math.inf
        return self._gap_since_mono + UNATTENDED_AFTER_S

    def waited_s(self, since_mono: float, takeover_s: float) -> float:
        """Return the time after ``since_mono`` in which no leader can write; infinite in a gap.

        ``takeover_s`` is a new leader's wait, which counts in full as soon as it begins.
        """
        if self._gap_since_mono is not None:
            return math.inf
        takeovers = ((mono, mono + takeover_s) for mono in self._takeovers_mono)
        total_s = 0.0
        counted_until_mono = since_mono
        for start_mono, end_mono in sorted((*self._gaps, *takeovers)):
            total_s += max(0.0, end_mono - max(start_mono, counted_until_mono))
            counted_until_mono = max(counted_until_mono, end_mono)
        return total_s

    def next_due_mono(self, now_mono: float) -> float:
        """Return when `is_attended` or `is_interrupted` next changes without an event."""
        times = [self._interrupted_until_mono]
        if self._attended_until_mono < self._lasting_mono:
            times += (self._attended_until_mono, self._lasting_mono)
        return min((mono for mono in times if mono > now_mono), default=math.inf)
