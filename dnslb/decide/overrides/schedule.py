"""The life of a scheduled drain, which is a `Window` until it starts (`drains.md` 8.11).

    state    when                                  what the leader does
    future   before the window                     nothing
    due      in the window                         replaces the row with an ordinary drain
    refused  in the window, and unsafe             stores why, pages, and tries again each minute
    missed   after the window, and still a row     pages, and removes the row an hour later

The leader acts only while it trusts its clock, which it does a minute after a start or a clock
step. A drain that starts late still ends on time.

One commit replaces the row of `State.windows` with a stamped drain, so no restart or leader change
can lose or repeat it. Every member derives the alerts from the stored state and its own clock.
"""

from dnslb.model.current_time import Now
from dnslb.model.windows import Window

ON_TIME_S = 30.0
"""A drain that starts later than this is reported. Until then, it may wait for check results."""
OVERDUE_S = 60.0
"""A drain that has not started after this long pages, even if no leader has refused it."""


def startable_for_s(window: Window, now: Now, clock_trusted_boot: float) -> float:
    """Return for how long this instance could have started a drain; negative if it cannot yet."""
    return min(now.wall - window.start_wall, now.boot - clock_trusted_boot)
