"""The current time as a value, so that decision code never reads a clock."""

from typing import NamedTuple


class Now(NamedTuple):
    """One instant on three clocks, in seconds. Values of different clocks are not comparable."""

    mono: float
    """trio's monotonic clock, used for decisions."""
    boot: float
    """CLOCK_BOOTTIME, which keeps counting while the machine is suspended; used for leases."""
    wall: float
    """Unix time, used for display and for the expiry of overrides."""

    def advanced_by(self, seconds: float) -> Now:
        """Return this instant advanced by ``seconds`` on all three clocks."""
        return Now(self.mono + seconds, self.boot + seconds, self.wall + seconds)
