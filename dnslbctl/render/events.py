"""Renders events for `dnslbctl events` and the console. No I/O."""

from collections.abc import Mapping, Sequence

from dnslb.api.codec import from_time
from dnslb.api.legacy_text import change_in_event, change_in_past_tense, past_tense
from dnslb.api.server_names import (
    server_labels,
)
from dnslbctl.state.folding import FOLD_GAP_S, Event, Fold, fold_events, health_message
from dnslbctl.text.display_terms import event_label
from dnslbctl.text.output import Line, Terminal, address_list, clock, duration_text, sanitize, table

_SHOWN_FIELDS = ("seq", "at", "kind", "message")
_NAMES_SHOWN_MAX = 10


def event_message(event: Mapping[str, object]) -> str:
    """Return an event's sanitized message, with a completed DNS change in the past tense."""
    message = sanitize(event.get("message", ""))
    is_change = event.get("kind") in ("applied", "elsewhere")
    return change_in_past_tense(message) if is_change else message


def fold_message(fold: Fold[Event]) -> str:
    """Describe a group of events that differ only in their name."""
    event = fold.items[0]
    names = fold.count_text("name")
    match event["kind"]:
        case "verdict" if "server_name" in event:
            servers = {item["address"]: item["server_name"] for item in fold.items}
            (label,) = server_labels(servers, servers)
            text = f"{label}: {health_message(event).partition(': ')[2]}, in {names}"
        case "verdict":
            text = f"{health_message(event)}, in {names}"
        case "held":
            text = f"{fold.count_text('change')} held for approval ({event['addresses']})"
        case "published":
            text = f"{fold.count_text('change')} verified"
        case _:
            text = f"{past_tense(change_in_event(event['message'])[-1])} in {names}"
    if "at" in event and (span_s := fold.last_wall - from_time(event["at"])) > FOLD_GAP_S:
        text += f", over {duration_text(span_s)}"
    return sanitize(text)


def events_page(
    events: Sequence[Event], now: str, terminal: Terminal, *, should_fold: bool, wraps: bool = False
) -> list[str]:
    """Render events with their time, kind and message; `wraps` fits them to the terminal."""
    folds = fold_events(events) if should_fold else [Fold(None, [event]) for event in events]
    return fold_lines(folds, now, terminal, wraps=wraps)


def fold_lines(
    folds: Sequence[Fold[Event]], now: str, terminal: Terminal, *, wraps: bool = False
) -> list[str]:
    """Render one row for each fold; see `events_page`."""
    rows = []
    for fold in folds:
        event = fold.items[0]
        text = _full_message(event)
        if fold.is_group:
            text = f"{terminal.symbol('folded')} {fold_message(fold)}"
        rows.append(((clock(str(event.get("at", "")), now), "dim"), event_label(event), text))
    if wraps:
        return table((), rows, terminal)
    return [f"{terminal.paint(*at)}  {sanitize(kind):<12}  {text}" for at, kind, text in rows]


def event_line(event: Mapping[str, object], now: str, terminal: Terminal) -> str:
    """Format an event as one line: time, kind and message."""
    return events_page([event], now, terminal, should_fold=False)[0]


def _full_message(event: Event) -> str:
    """Return an event's message with its name, its change id and the member that logged it."""
    message = event_message(event)
    # Names can share an endpoint, and each has its own event about it.
    if event.get("kind") == "verdict" and (name := event.get("lb")):
        message = f"{sanitize(name)} endpoint {message}"
    if (change_id := sanitize(event.get("id", ""))) not in message:
        message = f"{message} (change {change_id})"
    if member := event.get("member"):
        message = f"{sanitize(member)}: {message}"
    return message


def event_detail_lines(event: Event) -> list[Line]:
    """Render one event with all its fields, for the console's details pane."""
    lines: list[Line] = [
        [(sanitize(event.get("at", "")), "dim"), (f"  {sanitize(event_label(event))}", "bold")],
        [(event_message(event), "")],
    ]
    fields = {key: value for key, value in event.items() if key not in _SHOWN_FIELDS}
    if names := fields.pop("names", None):
        fields["names"] = address_list(names, _NAMES_SHOWN_MAX)
    extra_fields = [f"{key}={sanitize(value)}" for key, value in fields.items()]
    return [*lines, [("  ".join(extra_fields), "dim")]] if extra_fields else lines
