"""The regular check times (slots) of a monitor, and how those of all monitors are spread out."""

import math

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.registry import check_type_of

GRID_STEP_S = 0.1
"""Check start times are rounded to multiples of this, so that one wake-up starts several checks.

A wake-up of the event loop costs more than a check.
"""
COALESCED_GRID_S = 0.25
"""The longer step to which phases are rounded with fewer than `COALESCE_THRESHOLD` monitors.

Waking up the event loop then accounts for most of dnslb's CPU use.
"""
LONE_CHECK_GRID_S = 0.5
"""The step for a plain tcp or http check that is the only one of its address and port.

A larger batch of such checks neither burdens a server nor has to queue for the CPU.
"""
COALESCE_THRESHOLD = 100
COALESCED_PER_PORT_MAX = 4
"""The most monitors that one address and port may have for their checks to be started together.

A server might not accept more connections at once.
"""
_GOLDEN_RATIO = (math.sqrt(5) - 1) / 2


def nth_phase(index: int) -> float:
    """Return the offset of monitor number ``index`` within its interval, as a fraction in [0, 1).

    Multiples of the golden ratio are evenly spread for any number of monitors (Knuth, TAOCP 6.4),
    so adding or removing a monitor does not move the others.
    """
    return index * _GOLDEN_RATIO % 1.0


def coalesced_phase(phase: float, monitor: Monitor, monitors: MonitorList) -> float | None:
    """Round ``phase`` down so that checks start together; None if there are too many for that."""
    if len(monitors) >= COALESCE_THRESHOLD:
        return None
    count_on_port = len(monitors.by_host_port[monitor.host, monitor.port])
    if count_on_port > COALESCED_PER_PORT_MAX:
        return None
    uses_epoll = check_type_of(monitor).runner_kind in ("epoll-tcp", "epoll-http")
    step_s = LONE_CHECK_GRID_S if uses_epoll and count_on_port == 1 else COALESCED_GRID_S
    offset_s = phase * monitor.interval_s
    # Add a millisecond, so that rounding errors cannot move it to the previous grid point.
    return (offset_s - offset_s % step_s + 0.001) / monitor.interval_s


class Cadence:
    """The fixed-rate schedule of one monitor: checks are due at ``origin + k × interval``.

    A late check does not delay the next one. Missed slots are skipped and counted, never made up in
    a burst.
    """

    __slots__ = ("_interval_s", "_origin_at", "_slot_index", "next_slot_at")

    def __init__(self, origin_at: float, interval_s: float) -> None:
        self._origin_at = origin_at
        self._interval_s = interval_s
        self._slot_index = 0
        self.next_slot_at = origin_at

    def advance(self, now: float) -> int:
        """Advance the schedule past ``now``, and return the number of checks that are skipped.

        If several checks were due, only one of them runs.
        """
        if now < self.next_slot_at:
            return 0
        next_slot_at = self._origin_at + (self._slot_index + 1) * self._interval_s
        if now < next_slot_at:
            self._slot_index += 1
            self.next_slot_at = next_slot_at
            return 0
        # Multiply instead of adding up intervals, which would accumulate rounding errors.
        slot_idx = max(self._slot_index, math.floor((now - self._origin_at) / self._interval_s)) + 1
        if self._origin_at + slot_idx * self._interval_s <= now:
            slot_idx += 1
        skipped_count = slot_idx - self._slot_index - 1
        self._slot_index = slot_idx
        self.next_slot_at = self._origin_at + slot_idx * self._interval_s
        return skipped_count
