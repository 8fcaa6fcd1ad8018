"""Tracks which HTTP checks of a website pass by following a redirect to HTTPS. No I/O."""

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor


class RedirectTracker:
    """Remembers whether the latest passing response to each ``http`` check came over HTTPS."""

    def __init__(self) -> None:
        self._redirected: set[Monitor] = set()
        self._indexes_cache: tuple[MonitorList, frozenset[int]] | None = None

    def record(self, monitor: Monitor, *, is_https: bool) -> bool:
        """Record the protocol of a passing check's last response; return whether it changed."""
        if monitor.protocol != "http" or monitor.host_header is None:
            return False
        if is_https == (monitor in self._redirected):
            return False
        if is_https:
            self._redirected.add(monitor)
        else:
            self._redirected.remove(monitor)
        self._indexes_cache = None
        return True

    def replace_monitor(self, monitor: Monitor, successor: Monitor) -> None:
        """Keep the redirect of a check whose interval has changed."""
        if monitor in self._redirected:
            self._redirected.remove(monitor)
            self._redirected.add(successor)

    def indexes_in(self, monitors: MonitorList) -> frozenset[int]:
        """Return the indexes of the redirected checks, and forget those that are not listed."""
        if self._indexes_cache is None or self._indexes_cache[0] is not monitors:
            self._redirected.intersection_update(monitors.index_of)
            indexes = frozenset(monitors.index_of[monitor] for monitor in self._redirected)
            self._indexes_cache = monitors, indexes
        return self._indexes_cache[1]
