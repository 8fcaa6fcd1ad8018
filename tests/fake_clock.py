"""A clock that tests can step and suspend."""

from dnslb.model.current_time import Now
from dnslb.net.clock import Clock, mono_s


class FakeClock(Clock):
    """A clock for tests and simulations that follows trio's time and can simulate jumps and
    suspends.

    ``boot_at`` and ``wall_at`` are the readings of those clocks when trio's clock is at 0. Under
    `trio.testing.MockClock`, which starts at 0, runs are exactly reproducible.
    """

    def __init__(self, *, boot_at: float = 1_000.0, wall_at: float = 1_767_225_600.0) -> None:
        self._boot_offset = boot_at
        self._wall_offset = wall_at

    def now(self) -> Now:
        mono = mono_s()
        return Now(mono=mono, boot=mono + self._boot_offset, wall=mono + self._wall_offset)

    def cpu_s(self) -> float:
        """Return 0, so that the speed of the real machine does not affect a simulation."""
        return 0.0

    def jump_wall(self, seconds: float) -> None:
        """Simulate setting the wall clock; ``seconds`` may be negative."""
        self._wall_offset += seconds

    def suspend(self, seconds: float) -> None:
        """Simulate a system suspend: boot and wall time advance, but trio's time does not."""
        if seconds < 0:
            raise ValueError(f"a machine cannot sleep for {seconds} s")
        self._boot_offset += seconds
        self._wall_offset += seconds
