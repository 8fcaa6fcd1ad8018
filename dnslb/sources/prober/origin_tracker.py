"""Tracks whether each HTTP check is answered by the application, or by something like a cache or a
static file, judging from its successful responses. No I/O.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.response_origin import STATIC_FILE_ALERT_S, OriginNote, OriginSign

SAMPLE_INTERVAL_S = 4.5
"""While a check's responses keep coming from the same kind of source, only one is examined per this
many seconds, or every fifth if the interval is below 1 s.

Examining each response would add about 4% to the cost of an http check.
"""


@dataclass(slots=True)
class _OriginHistory:
    last_sign: OriginSign
    """What seemed to have produced the latest response, such as a cache or a static file."""
    was_dynamic: bool = False
    """Whether the application answered the check before any responses that look like a static file.

    Only hints that were seen twice in a row count.
    """
    static_since: float = 0.0
    note: OriginNote | None = None
    next_sample_at: float = -math.inf
    """When to examine the next response."""


class OriginTracker:
    """Tracks what answers each monitor's checks: the application, or something like a cache.

    Each response gives a hint (`OriginSign`), and the hints are combined into one conclusion per
    monitor (`OriginNote`). A warning is raised, or a conclusion dropped, only after two equal hints
    in a row. One is not enough, because a cache has misses between its hits, and may serve one
    stale copy while it refreshes the page.
    """

    def __init__(self) -> None:
        self._histories: dict[Monitor, _OriginHistory] = {}
        self._notes_cache: tuple[MonitorList, Mapping[int, OriginNote]] | None = None

    def is_due(self, monitor: Monitor, now: float) -> bool:
        """Return whether the monitor's next response should be examined and recorded."""
        history = self._histories.get(monitor)
        return history is None or now >= history.next_sample_at

    def record(self, monitor: Monitor, sign: OriginSign | None, now: float) -> bool:
        """Record ``sign``, a hint at what produced the monitor's latest response.

        Returns whether that changed the conclusion about what answers this monitor's checks.
        """
        if sign is None:
            return False
        history = self._histories.get(monitor)
        is_repeated = history is not None and history.last_sign == sign
        if history is None:
            history = self._histories[monitor] = _OriginHistory(sign)
        history.last_sign = sign
        origin = history.note
        if is_repeated:
            origin = _classify_origin(history, sign, now)
            history.next_sample_at = now + SAMPLE_INTERVAL_S * min(monitor.interval_s, 1.0)
        elif origin is None and sign != "none" and not (sign == "file" and history.was_dynamic):
            origin = "cache" if sign == "stale" else sign
        if origin == history.note:
            return False
        history.note = origin
        self._notes_cache = None
        return True

    def replace_monitor(self, monitor: Monitor, successor: Monitor) -> None:
        """Keep the history of a check whose interval has changed."""
        if monitor in self._histories:
            self._histories[successor] = self._histories.pop(monitor)

    def origins_by_index(self, monitors: MonitorList) -> Mapping[int, OriginNote]:
        """Return what seems to answer each check (such as a cache), by index in ``monitors``, and
        forget all other monitors.

        The same object is returned until one of its entries or the monitor list changes.
        """
        if self._notes_cache is None or self._notes_cache[0] is not monitors:
            index_of = monitors.index_of
            for removed_monitor in set(self._histories).difference(index_of):
                del self._histories[removed_monitor]
            notes = {index_of[monitor]: h.note for monitor, h in self._histories.items() if h.note}
            self._notes_cache = monitors, notes
        return self._notes_cache[1]


def _classify_origin(history: _OriginHistory, sign: OriginSign, now: float) -> OriginNote | None:
    """Return what answers a monitor's checks, such as a cache; None if it is the application.

    ``sign`` is a hint that at least two consecutive responses have given.
    """
    if sign != "file":
        history.was_dynamic = sign == "none"
        return None if sign == "none" else sign
    if history.note != "became-file":
        history.static_since = now
    history.was_dynamic &= now - history.static_since < STATIC_FILE_ALERT_S
    return "became-file" if history.was_dynamic else "file"
