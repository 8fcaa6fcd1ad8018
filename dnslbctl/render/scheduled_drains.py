"""Renders scheduled drains for `dnslbctl status`, `dnslbctl servers` and the console. No I/O."""

from collections.abc import Sequence

from dnslb.api.codec import from_time
from dnslb.api.window_text import format_window_time
from dnslbctl.text.output import Span, count, duration_text, sanitize
lazy from dnslb.api import messages

_ROWS_MAX = 3


def drain_note(drain: messages.ScheduledDrain) -> Span:
    """Return the note for a server's row, which needs no current time."""
    if drain["refusal"]:
        return "its scheduled drain has not started", "bad"
    start = format_window_time(from_time(drain["starts_at"]))
    scope = f" in {drain['lb']}" if drain["lb"] else ""
    return sanitize(f"drain at {start}{scope}, by {drain['by']}"), "held"


def scheduled_drain_rows(
    drains: Sequence[messages.ScheduledDrain], now: str
) -> list[tuple[str, Span]]:
    """Return the labelled rows of a summary, for the first few drains."""
    rows = [("scheduled", _describe(drain, now)) for drain in drains[:_ROWS_MAX]]
    if omitted_count := len(drains) - len(rows):
        rows.append(("", (f"and {count(omitted_count, 'more drain')}; see dnslbctl overrides", "")))
    return rows


def _describe(drain: messages.ScheduledDrain, now: str) -> Span:
    start_wall = from_time(drain["starts_at"])
    lead_s = start_wall - from_time(now)
    start = format_window_time(start_wall, from_time(now))
    length = duration_text(from_time(drain["expires_at"]) - start_wall)
    scope = f" in {drain['lb']}" if drain["lb"] else ""
    state = f"in {duration_text(lead_s)}" if lead_s > 0 else "not started"
    text = (
        f"drain of {drain['subject']}{scope} at {start} ({state}) "
        f"for {length}, by {drain['by']}: {drain['reason']}"
    )
    return sanitize(text), "" if lead_s > 0 else "warn"
