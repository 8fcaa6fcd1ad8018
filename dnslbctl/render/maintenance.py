"""Renders maintenance windows for `dnslbctl status`, `dnslbctl why` and the console. No I/O."""

from dnslb.api.codec import from_time
from dnslb.api.text import and_more
from dnslb.api.window_text import format_window_time
from dnslbctl.text.display_terms import format_attribution
from dnslbctl.text.output import Span, count, duration_text, sanitize
lazy from dnslb.api import messages

_ROWS_MAX = 3
_NAMES_MAX = 2


def describe_window(window: messages.Maintenance, now: str) -> str:
    """Describe when a window applies, who set it and why."""
    now_s = from_time(now)
    start_s = from_time(window["starts_at"])
    end_s = from_time(window["expires_at"])
    period = f"until {format_window_time(end_s, now_s)}"
    if window["active"]:
        period += f" ({duration_text(end_s - now_s)} left)"
    else:
        lead = duration_text(start_s - now_s)
        period = f"from {format_window_time(start_s, now_s)} (in {lead}) {period}"
    return sanitize(f"{period}, {format_attribution(window)}")


def maintenance_rows(status: messages.Status, now: str) -> list[tuple[str, Span]]:
    """Return the labelled rows of a summary, one for each of the earliest commands."""
    if (summary := status.get("maintenance")) is None:
        return []
    rows: list[tuple[str, Span]] = []
    for window in summary["windows"][:_ROWS_MAX]:
        names = ", ".join(window["names"][:_NAMES_MAX])
        names += and_more(window["names_total"] - _NAMES_MAX)
        text = f"{sanitize(names)} {describe_window(window, now)}"
        rows.append(("maintenance", (text, "held" if window["active"] else "")))
    if omitted_count := summary["windows_total"] - len(rows):
        text = f"and {count(omitted_count, 'more window')}; see dnslbctl overrides"
        rows.append(("", (text, "")))
    return rows


def planned_down_count(status: messages.Status) -> int:
    """Return how many of the names that are down are in maintenance."""
    return status["maintenance"]["down"] if "maintenance" in status else 0
