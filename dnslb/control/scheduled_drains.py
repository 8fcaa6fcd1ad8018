"""Lists the scheduled drains, for the status and the servers. No I/O."""

from dnslb.api import messages
from dnslb.api.codec import to_time
from dnslb.model.views.status import ControllerStatus
from dnslb.model.windows import scheduled_drains

_SHOWN_MAX = 100


def scheduled_drain_messages(status: ControllerStatus) -> list[messages.ScheduledDrain]:
    """Return the earliest drains that have not started."""
    return [
        {
            "subject": window.subject,
            "lb": window.scope or None,
            "addresses": list(window.addresses),
            "reason": window.reason,
            "by": window.by,
            "starts_at": to_time(window.start_wall),
            "expires_at": to_time(window.end_wall),
            "refusal": window.refusal or None,
        }
        for window in scheduled_drains(status.operator.windows)[:_SHOWN_MAX]
    ]
