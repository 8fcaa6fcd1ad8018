"""Works around a race in Textual 8.2 that freezes the console when a toast expires.

When a screen opens, Textual re-creates each toast that has not expired, with a timer for its
remaining time. If the toast expires between these two steps, the timer gets a negative interval,
and loops forever without yielding to the event loop.
"""

from textual.notifications import Notification

_TIME_LEFT_S_MIN = 0.1


class ToastNotification(Notification):
    """A notification whose remaining time is always positive, even after it has expired."""

    @property
    def time_left(self) -> float:
        return max(super().time_left, _TIME_LEFT_S_MIN)

    @property
    def has_expired(self) -> bool:
        return super().time_left <= 0
