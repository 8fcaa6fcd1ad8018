"""The counts of failures that are too brief to be reported one by one, but keep recurring."""

from typing import NamedTuple

STABLE_AFTER_S = 600.0
"""Failures have stopped recurring once none has begun for this long."""


class RepeatedOutages(NamedTuple):
    """The total outages of a name that keeps going down, or has no stable server."""

    outage_count: int
    since_wall: float
    """When the first of them began."""
    withdrawn_address: str
    """An address whose withdrawal preceded one of them; "" if there is none."""
    fails_in_turn: bool = False
    """Whether its servers fail in turn instead, since ``since_wall``. No outages are counted."""


class RepeatedFailures(NamedTuple):
    """The times that a majority has voted down an address that keeps failing and recovering."""

    address: str
    failure_count: int
    since_wall: float
    """When the first of them began."""


class RecentChecks(NamedTuple):
    """One agent's latest scheduled checks of a monitor. Retries are not counted."""

    total: int
    failed: int
    onsets: int
    """The failed checks that followed a pass, so that an outage of any length counts once."""
    unconfirmed: int
    """The onsets after which a retry passed, so that the agent never voted down."""
    unconfirmed_errors: int = 0
    """Those of them that got HTTP 5xx."""
