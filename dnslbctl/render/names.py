"""Renders names for `dnslbctl names` and the console. No I/O."""

from collections.abc import Iterable, Sequence

from dnslb.api.codec import from_time, to_time
from dnslb.api.labels import format_labels
from dnslb.api.window_text import describe_maintenance
from dnslbctl.render.maintenance import describe_window
from dnslbctl.text.display_terms import STATE_STYLE
from dnslbctl.text.output import (
    Line,
    Span,
    Terminal,
    display_width,
    sanitize,
    short_duration,
    table,
)
lazy from dnslb.api import messages

_GAP = 2
_SERVERS_WIDTH_MIN = 14
_SERVERS_WIDTH_MAX = 48
_LABELS_WIDTH_MIN = 12
_NOTE_TONES = {"down": "bad", "healthy": ""}


def names_page(rows: Sequence[messages.Name], now: str, terminal: Terminal) -> list[str]:
    """Render the table of names.

    A terminal gets one line for each name without a note: it lacks the columns that no name fills,
    and servers and labels are shortened to fit. Redirected output always has everything.
    """
    now_s = from_time(now)
    columns: dict[str, list[Span]] = {
        "NAME": [(row["name"], "") for row in rows],
        "STATE": [state_cell(row, terminal) for row in rows],
        "IN DNS": [servers_cell(row) for row in rows],
        "CERT": [certificate_cell(row, now_s, terminal) for row in rows],
        "LABELS": [(format_labels(row["labels"]) or "-", "dim") for row in rows],
        "NOTE": [note_cell(row) for row in rows],
    }
    if terminal.width is not None:
        if not any(row["certificate"] for row in rows):
            del columns["CERT"]
        if not any(row["labels"] for row in rows):
            del columns["LABELS"]
        _shorten_columns(columns, rows, terminal, terminal.width)
    return table([*columns], zip(*columns.values(), strict=True), terminal)


def _shorten_columns(
    columns: dict[str, list[Span]], rows: Sequence[messages.Name], terminal: Terminal, width: int
) -> None:
    """Fit the servers and the labels into ``width``. Notes wrap, or go below their rows."""

    def width_of(*titles: str) -> int:
        texts = (
            [title, *(text for text, _ in columns[title])] for title in columns.keys() & titles
        )
        return sum(max(map(display_width, column)) + _GAP for column in texts)

    room = width - width_of("NAME", "STATE", "CERT")
    servers_room = room - min(width_of("LABELS"), _LABELS_WIDTH_MIN + _GAP)
    servers_room = min(max(servers_room, _SERVERS_WIDTH_MIN), _SERVERS_WIDTH_MAX)
    columns["IN DNS"] = [servers_cell(row, servers_room) for row in rows]
    if "LABELS" in columns:
        labels_room = max(room - width_of("IN DNS"), len("LABELS"))
        texts = [text for text, _ in columns["LABELS"]]
        if max(map(display_width, texts)) > labels_room:
            texts = [label_values(row) or "-" for row in rows]
        columns["LABELS"] = [(_cut(text, labels_room, terminal), "dim") for text in texts]


def label_values(row: messages.Name) -> str:
    """Return the labels for a narrow column: without their keys, which most names share."""
    return ",".join(row["labels"].values())


def _cut(text: str, width: int, terminal: Terminal) -> str:
    if display_width(text) <= width:
        return text
    text = text[: width - 1]
    while display_width(text) >= width:
        text = text[:-1]
    return text + ("…" if terminal.unicode else "~")


def state_cell(row: messages.Name, terminal: Terminal) -> Span:
    symbol, tone = STATE_STYLE[row["state"]]
    return f"{terminal.symbol(symbol)} {row['state']}", tone


def servers_cell(row: messages.Name, width: int | None = None) -> Span:
    """Return the servers in DNS. Those beyond ``width`` are only counted, as in `web1 web2 +3`."""
    servers = row["published_servers"]
    if servers is None:
        return "?", "warn"
    if not servers:
        return "none", "warn"
    text = " ".join(servers)
    if width is not None and len(text) > width:
        text = _longest_fitting(servers, width)
    return sanitize(text), ""


def _longest_fitting(servers: Sequence[str], width: int) -> str:
    def candidates() -> Iterable[str]:
        for shown_count in range(min(len(servers) - 1, width // 2), 0, -1):
            yield f"{' '.join(servers[:shown_count])} +{len(servers) - shown_count}"

    count_text = "1 server" if len(servers) == 1 else f"{len(servers)} servers"
    return next((text for text in candidates() if len(text) <= width), count_text)


def certificate_cell(row: messages.Name, now_s: float, terminal: Terminal) -> Span:
    """Return the time until the name's certificate expires; "-" if none is known."""
    if (certificate := row["certificate"]) is None:
        return "-", "dim"
    left_s = from_time(certificate["expires_at"]) - now_s
    if left_s <= 0:
        return "expired", "bad"
    if certificate["expires_soon"]:
        return f"{terminal.symbol('warn')} {short_duration(left_s)}", "warn"
    return short_duration(left_s), ""


def note_cell(row: messages.Name) -> Span:
    if row["maintenance"] and row["maintenance"]["active"]:
        return sanitize(row["note"]), "held"
    return sanitize(row["note"]), _NOTE_TONES.get(row["state"], "warn")


def name_lines(row: messages.Name, now_s: float, terminal: Terminal) -> list[Line]:
    """Render one name for the console's details pane, with what its row may have cut off."""
    heading = [(f"{sanitize(row['name'])}  ", "bold"), state_cell(row, terminal)]
    if (certificate := row["certificate"]) is not None:
        _, tone = certificate_cell(row, now_s, terminal)
        expiry = f"certificate valid until {sanitize(certificate['expires_at'][:10])}"
        heading += [(", ", ""), (expiry, tone)]
    lines: list[Line] = [heading]
    window = row["maintenance"]
    if row["note"] and not (window and row["note"] == describe_maintenance(window)):
        lines.append([note_cell(row)])
    if window:
        lines.append([("maintenance  ", "dim"), (describe_window(window, to_time(now_s)), "")])
    lines.append([("in DNS  ", "dim"), servers_cell(row)])
    if row["labels"]:
        lines.append([("labels  ", "dim"), (sanitize(format_labels(row["labels"])), "")])
    return lines
