"""Words maintenance windows and their times, for the daemon and dnslbctl. No I/O."""

from typing import TYPE_CHECKING

from dnslb.api.codec import from_time, to_time

if TYPE_CHECKING:
    from dnslb.api import messages

_DAY_S = 86400
_SECONDS_SHOWN_S = 600
"""A time this near is shown with its seconds."""


def format_window_time(wall: float, now_wall: float | None = None) -> str:
    """Format a time in UTC, such as ``23:00Z``; with its date unless it is in the next 24 hours."""
    text = to_time(wall // 1)
    if now_wall is None or not 0 <= wall - now_wall < _DAY_S:
        return f"{text[:16]}Z"
    has_seconds = wall - now_wall < _SECONDS_SHOWN_S and not text.endswith(":00Z")
    return text[11:] if has_seconds else f"{text[11:16]}Z"


def advise_maintenance(command_kind: str, name: str) -> str:
    """Return the command that an operator may have meant by overriding a whole name."""
    if command_kind == "clear":
        return f"to end its maintenance, run dnslbctl maintenance {name} --end"
    return f"for planned downtime, run dnslbctl maintenance {name} --reason TEXT --for 1h"


def describe_maintenance(window: messages.Maintenance) -> str:
    """Return a name's note, such as ``maintenance until 01:00Z``, which needs no current time."""
    start_wall = from_time(window["starts_at"])
    if not window["active"]:
        return f"maintenance from {format_window_time(start_wall)}"
    return f"maintenance until {format_window_time(from_time(window['expires_at']), start_wall)}"
