"""Decides whether a server fails too many of its checks. No I/O.

An error rate of 30% must show within six minutes, which is only 36 checks of an auto-detected page,
and one of 2% should not. Each check is judged by itself, so that many working names cannot hide a
broken one. The checks of one port are also added up, because each is rare if there are many.
"""

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.recurrence import RecentChecks

WINDOW_S = 360.0
_CHECKS_MIN = 36
"""A check with a long interval is judged by this many results, even if they are older."""
_FAILURES_MIN = 4
_FAILED_SHARE = 0.07
"""The limit is `_FAILURES_MIN` plus this share of the checks: 6 of 36, or 29 of 360."""
_MARGIN_MAX = 3

type GetRecentChecks = Callable[[Monitor, int], RecentChecks]
"""Returns the counts for up to this many of a monitor's latest checks."""


class ErrorRate(NamedTuple):
    """The counts of one or several checks that fail too often."""

    failed: int
    total: int
    monitors: tuple[Monitor, ...]
    """Those of the checks that have failed."""


def high_error_rates(
    monitors: Sequence[Monitor], get_recent: GetRecentChecks, *, is_reported: bool
) -> list[ErrorRate]:
    """Judge the checks of one protocol, address and port.

    The limits are halved while the server ``is_reported``, so that its alert does not flap.
    """
    scale = 0.5 if is_reported else 1.0
    # Of many checks, one reaches the limit by chance much sooner.
    margin = min(math.ceil(math.log(len(monitors), 4)), _MARGIN_MAX)
    rates = []
    for monitor in monitors:
        checks = get_recent(monitor, max(_checks_per_window(monitor), _CHECKS_MIN))
        if checks.onsets >= scale * (_limit(checks.total) + margin):
            rates.append(ErrorRate(checks.failed, checks.total, (monitor,)))

    recent = {monitor: get_recent(monitor, _checks_per_window(monitor)) for monitor in monitors}
    total = sum(checks.total for checks in recent.values())
    # A reboot is an onset for every check, so only the failures that no retry confirmed add up.
    if sum(checks.unconfirmed for checks in recent.values()) >= scale * (_limit(total) + margin):
        failing = tuple(monitor for monitor, checks in recent.items() if checks.failed)
        rates.append(ErrorRate(sum(checks.failed for checks in recent.values()), total, failing))
    return rates


def _checks_per_window(monitor: Monitor) -> int:
    return math.ceil(WINDOW_S / monitor.interval_s)


def _limit(check_count: int) -> int:
    return _FAILURES_MIN + int(_FAILED_SHARE * max(check_count, _CHECKS_MIN))
