"""Measures the CPU time that an action costs a client and the daemon."""

import resource
import statistics
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

QUIET_S = 0.3
QUIET_SHARE = 0.1
"""The share of a core that a quiet process may use beyond twice its idle rate."""
SETTLE_S_MAX = 120.0


class Cost(NamedTuple):
    client_s: float
    daemon_s: float
    elapsed_s: float

    @property
    def cpu_s(self) -> float:
        return self.client_s + self.daemon_s

    def divided_by(self, divisor: float) -> Cost:
        return Cost(*(seconds / divisor for seconds in self))


NO_COST = Cost(0.0, 0.0, 0.0)


def average(costs: Sequence[Cost]) -> Cost:
    return Cost(*map(statistics.fmean, zip(*costs, strict=True)))


def finished_children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Meter:
    """Reads two CPU clocks, and subtracts `idle_rate`, the cost of an idle second."""

    def __init__(
        self,
        client_clock: Callable[[], float],
        daemon_clock: Callable[[], float],
        idle_rate: Cost = NO_COST,
    ) -> None:
        self._client_clock = client_clock
        self._daemon_clock = daemon_clock
        self.idle_rate = idle_rate

    def calibrate(self, duration_s: float) -> Cost:
        """Measure the cost of an idle second, and subtract it from later measurements."""
        self.idle_rate = self.measure_rate(duration_s)
        return self.idle_rate

    def measure_rate(self, duration_s: float) -> Cost:
        """Return the average cost of a second, with nothing subtracted."""
        start = self._read()
        time.sleep(duration_s)
        used = self._used_since(start)
        return used.divided_by(used.elapsed_s)

    def measure(self, action: Callable[[], object], *, settles: bool = True) -> Cost:
        """Return an action's cost. With ``settles``, that includes the work that follows it."""
        start = self._read()
        action()
        action_s = self._used_since(start).elapsed_s
        if settles:
            self.settle()
        used = self._used_since(start)
        return Cost(
            max(0.0, used.client_s - self.idle_rate.client_s * used.elapsed_s),
            max(0.0, used.daemon_s - self.idle_rate.daemon_s * used.elapsed_s),
            action_s,
        )

    def settle(self) -> None:
        """Wait until the client and the daemon are quiet."""
        deadline = time.monotonic() + SETTLE_S_MAX
        while self.measure_rate(QUIET_S).cpu_s > 2 * self.idle_rate.cpu_s + QUIET_SHARE:
            if time.monotonic() > deadline:
                raise SystemExit(f"dnslb is still busy after {SETTLE_S_MAX:g} s")

    def _read(self) -> Cost:
        return Cost(self._client_clock(), self._daemon_clock(), time.monotonic())

    def _used_since(self, start: Cost) -> Cost:
        return Cost(*(new - old for new, old in zip(self._read(), start, strict=True)))
