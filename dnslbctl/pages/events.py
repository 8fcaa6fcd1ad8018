"""Renders events for `dnslbctl events` and the console. No I/O."""

from __future__ import annotations

from collections.abc import Mapping

from dnslb.api.legacy_text import change_in_past_tense
from dnslbctl.text.display_terms import event_label
from dnslbctl.text.output import Line, Terminal, clock, sanitize

_SHOWN_FIELDS = ("seq", "at", "kind", "message")


def event_message(event: Mapping[str, object]) -> str:
    """Return an event's sanitized message, with a completed DNS change in the past tense."""
    message = sanitize(event.get("message", ""))
    is_change = event.get("kind") in ("applied", "elsewhere")
    return change_in_past_tense(message) if is_change else message


def event_line(event: Mapping[str, object], now: str, terminal: Terminal) -> str:
    """Format an event as one line: time, kind and message.

    An event from another member has that member's id before the message.
    """
    timestamp = terminal.paint(clock(str(event.get("at", "")), now), "dim")
    message = event_message(event)
    # Names can share an endpoint, and each has its own event about it.
    if event.get("kind") == "verdict" and (name := event.get("lb")):
        message = f"{sanitize(name)} endpoint {message}"
    if (change_id := sanitize(event.get("id", ""))) not in message:
        message = f"{message} (change {change_id})"
    if member := event.get("member"):
        message = f"{sanitize(member)}: {message}"
    return f"{timestamp}  {sanitize(event_label(event)):<12}  {message}"


def event_detail_lines(event: Mapping[str, object]) -> list[Line]:
    """Render one event with all its fields, for the console's details pane."""
    lines: list[Line] = [
        [(sanitize(event.get("at", "")), "dim"), (f"  {sanitize(event_label(event))}", "bold")],
        [(event_message(event), "")],
    ]
    extra_fields = [f"{key}={sanitize(v)}" for key, v in event.items() if key not in _SHOWN_FIELDS]
    return [*lines, [("  ".join(extra_fields), "dim")]] if extra_fields else lines
