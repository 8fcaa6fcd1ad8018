"""Estimates two parts of the failover time: detecting a failure, and updating DNS.

The time that dnslb takes to decide, between the two, is not included.
"""

import math
from collections.abc import Collection, Iterable
from typing import NamedTuple

from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.status import ChangeView
from dnslb.sources.prober.scheduling.vote import FAILURE_GAP_S

SAMPLES_MAX = 20
"""How many of the latest writes are used to estimate the duration of the next one."""
_TYPICAL_QUANTILE = 0.9


class DurationRange(NamedTuple):
    """A range of durations, in seconds."""

    min_s: float
    max_s: float

    def __str__(self) -> str:
        min_text = f"{self.min_s:.2f}"
        max_text = f"{self.max_s:.2f}"
        return f"{max_text} s" if min_text == max_text else f"{min_text} to {max_text} s"


def sum_ranges(*ranges: DurationRange) -> DurationRange:
    return DurationRange(sum(r.min_s for r in ranges), sum(r.max_s for r in ranges))


class DetectionTime(NamedTuple):
    """The time that the agents take to detect a failure."""

    on_exit: DurationRange
    """Detection time when the server process exits."""
    on_timeout: DurationRange
    """Detection time when the host stops responding."""
    uses_idle_connection: bool
    """Whether the agents keep idle connections open, which usually lets them notice at once when a
    server process exits.
    """

    @property
    def overall(self) -> DurationRange:
        return DurationRange(min(self.on_exit.min_s, self.on_timeout.min_s), self.on_timeout.max_s)


def estimate_detection_time(monitors: Collection[Monitor]) -> DetectionTime:
    """Estimate the shortest and longest time that these health checks take to detect a failure.

    The time is shortest if the failure occurs just before a check, and longest if it occurs just
    after one. The repeated checks that `fall` requires start right away, even while the first check
    is still waiting for a response.
    """
    delays = [(monitor, (monitor.fall - 1) * FAILURE_GAP_S) for monitor in monitors]
    on_exit = DurationRange(min(s for _, s in delays), max(m.interval_s + s for m, s in delays))
    on_timeout = DurationRange(
        min(monitor.timeout_s + s for monitor, s in delays),
        max(monitor.interval_s + monitor.timeout_s + s for monitor, s in delays),
    )
    return DetectionTime(on_exit, on_timeout, all(monitor.hold for monitor in monitors))


class DnsUpdateTime(NamedTuple):
    """The measured time from a decision until all name servers serve the change.

    If name servers are not queried, the time ends when the provider accepts the change.
    """

    duration: DurationRange
    sample_count: int
    """The number of changes that were measured."""


def measure_update_time(changes: Iterable[ChangeView]) -> DnsUpdateTime | None:
    """Return the duration of recent DNS updates, ignoring the slowest tenth.

    Returns None if this instance has not written anything recently.
    """
    samples = [c for c in changes if c.decided_to_applied_s is not None][:SAMPLES_MAX]
    if not samples:
        return None
    durations_s = sorted(map(_duration_s, samples))[: math.ceil(_TYPICAL_QUANTILE * len(samples))]
    return DnsUpdateTime(DurationRange(durations_s[0], durations_s[-1]), len(samples))


def _duration_s(change: ChangeView) -> float:
    propagation_s = 0.0
    if change.published_wall is not None and change.applied_wall is not None:
        propagation_s = max(0.0, change.published_wall - change.applied_wall)
    return (change.decided_to_applied_s or 0.0) + propagation_s
