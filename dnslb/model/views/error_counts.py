"""Sums up an agent's recent checks into the counts of HTTP 5xx that show an overload."""

import math
from collections.abc import Callable, Iterable

from dnslb.model.balancers.auto_checks.rates import needs_turns
from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.recurrence import RecentChecks
from dnslb.model.votes.server_errors import WINDOW_S, ErrorCount


def count_errors(
    port_monitors: Iterable[Monitor], get_recent: Callable[[Monitor, int], RecentChecks]
) -> dict[Monitor, ErrorCount]:
    """Return the counts of those checks of one address, port and protocol that had errors.

    Each ``total`` is that of the whole port, so that a report can omit all other checks.
    """
    recent_by_monitor = {
        monitor: get_recent(monitor, math.ceil(WINDOW_S / monitor.interval_s))
        for monitor in filter(needs_turns, port_monitors)
    }
    total = sum(recent.total for recent in recent_by_monitor.values())
    return {
        monitor: ErrorCount(recent.unconfirmed_errors, total)
        for monitor, recent in recent_by_monitor.items()
        if recent.unconfirmed_errors
    }
