"""Decides when the leader removes the row of a window that has ended.

A window ends by the wall clock alone, whether or not its row is still stored. The removal waits
until that clock is trusted, so that a wrong time after a boot does not erase tonight's plan.

A scheduled drain is not removed here, because one whose window has passed without it must page.
"""

from collections.abc import Mapping

from dnslb.model.current_time import Now
from dnslb.model.windows import Window


def removal_waits_s(
    windows: Mapping[str, Window], now: Now, clock_trusted_boot: float
) -> dict[str, float]:
    """Return the seconds until each row is to be removed, by key; 0 for those that are due."""
    return {
        key: max(window.end_wall - now.wall, clock_trusted_boot - now.boot, 0.0)
        for key, window in windows.items()
        if window.kind != "drain"
    }
