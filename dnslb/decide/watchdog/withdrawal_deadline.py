"""The guarantee's deadline for one failed address in DNS. It can pause, but never restarts."""

import math
from dataclasses import dataclass

WITHDRAWAL_DELAY_S_MAX = 30.0
"""How long the provider may keep a failed address after `down-after`."""
LEADER_WAIT_S_MAX = 20.0
"""The most by which all waits for leaders and leases extend that time."""


@dataclass(slots=True)
class WithdrawalDeadline:
    """A stopwatch that runs while the withdrawal of an address is due.

    It exists until the address recovers, leaves DNS, or is kept there by the operator.
    """

    began_mono: float
    """Since when the address has been both failed and in DNS."""
    first_due_mono: float = math.inf
    """When the stopwatch first ran, or will run."""
    is_late: bool = False
    """Whether the deadline has passed. A wait that starts later is no excuse."""
    is_continued: bool = False
    """Whether it has run without a pause since another process stored it."""
    unwatched_s: float = 0.0
    """How long before its creation the stopwatch may start, when it is first set."""
    _elapsed_s: float = 0.0
    _running_from_mono: float = math.inf

    def backdate(self, due_mono: float) -> None:
        """Record that the withdrawal has been due since before this stopwatch existed."""
        self.first_due_mono = due_mono
        self._running_from_mono = due_mono
        self.is_continued = True

    def add_earlier_time(self, elapsed_s: float, now_mono: float) -> None:
        """Record that another process's stopwatch had run for ``elapsed_s`` when it was paused."""
        self.first_due_mono = now_mono
        self._elapsed_s = elapsed_s

    def pause(self, now_mono: float) -> None:
        """Stop the stopwatch and the alert, because the withdrawal is not due any more."""
        self.run_from(math.inf, now_mono)
        self.is_late = False
        self.is_continued = False

    def run_from(self, due_mono: float, now_mono: float) -> None:
        """Let the stopwatch run once ``due_mono`` is reached; infinity pauses it."""
        self._elapsed_s += max(0.0, now_mono - self._running_from_mono)
        self._running_from_mono = max(due_mono, now_mono - self.unwatched_s)
        self.unwatched_s = 0.0
        if not self._elapsed_s:
            self.first_due_mono = self._running_from_mono

    @property
    def paused_s(self) -> float:
        """The time that the stopwatch had counted before its latest pause."""
        return self._elapsed_s

    def late_s(self, now_mono: float) -> float | None:
        """Return for how long the withdrawal has been due, or None if it is not due now."""
        if now_mono < self._running_from_mono:
            return None
        return self._elapsed_s + now_mono - self._running_from_mono

    def alert_mono(self, waited_s: float) -> float:
        """Return when the alert fires, after ``waited_s`` of waits for leaders and leases."""
        return self._running_from_mono + max(0.0, allowed_delay_s(waited_s) - self._elapsed_s)


def allowed_delay_s(waited_s: float) -> float:
    """Return how long a withdrawal may be due, after ``waited_s`` of waits for leaders."""
    return WITHDRAWAL_DELAY_S_MAX + min(waited_s, LEADER_WAIT_S_MAX)
