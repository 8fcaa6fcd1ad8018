"""Tells a replica's expected check failure from an outage, for the history and the metrics.

The live views share the rule for a single moment, `dnslb.api.servers.is_spare`. Over time, one
more is needed: a replica's check counts as failed whenever its name has no primary, as at startup
or during a switchover. Such a *gap* is no outage of the replica, unless it lasts.
"""

from dnslb.api.legacy_text import OTHER_PRIORITY_SUFFIX
from dnslb.api.servers import is_spare
from dnslb.model.votes.availability import RecordedState

SPARE_GAP_S_MAX = 60.0


def is_expected_failure(
    reason: str, counts_as: str, lb_state: str, *, is_published: bool, has_override: bool
) -> bool:
    """Return whether a failed check is a spare's, or tests a role that its server does not have."""
    return reason.endswith(OTHER_PRIORITY_SUFFIX) or is_spare(
        "down", counts_as, lb_state, reason, is_published=is_published, has_override=has_override
    )


def is_spare_gap(
    earlier: RecordedState | None, duration_s: float, later: RecordedState | None
) -> bool:
    """Return whether a down period between these states is a gap, if its server has responded."""
    is_replica = earlier == "spare" or (later == "spare" and earlier != "up")
    return is_replica and duration_s <= SPARE_GAP_S_MAX
