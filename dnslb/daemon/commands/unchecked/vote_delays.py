"""How long a failure takes to become a vote, for when no agent reports that a check has passed."""

import math

from dnslb.model.checks.monitor import Monitor

VOTES_WAIT_S = 5.0
"""How long to wait for the agents to change their votes on an endpoint."""
FRESH_INTERVAL_S = 1.0
"""The votes on a monitor with at most this interval are recent enough without that wait."""


def hang_detection_s(monitor: Monitor) -> float:
    """Return how long an agent needs to vote a hung server down; it runs two checks at a time."""
    return math.ceil(monitor.fall / 2) * monitor.time_limit_s


def silence_s(monitor: Monitor) -> float:
    """Return after how long an unchanged up vote stands for a pass."""
    if monitor.interval_s <= FRESH_INTERVAL_S:
        return 0.0
    return VOTES_WAIT_S + hang_detection_s(monitor)
