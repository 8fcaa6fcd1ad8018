"""The counts of website checks that got HTTP 5xx and then passed, which show an overload."""

from typing import NamedTuple

WINDOW_S = 360.0


class ErrorCount(NamedTuple):
    """One agent's website checks of the past `WINDOW_S`."""

    errors: int
    """Those that got HTTP 5xx, and whose retry passed."""
    total: int
