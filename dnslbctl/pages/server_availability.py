"""Renders the availability of servers, each with a bar that shows when it was down. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dnslbctl.pages.availability import NO_DATA_TEXT, duration_cell, format_percentage
from dnslbctl.text.output import Terminal, clock, paragraph, record_value, table

if TYPE_CHECKING:
    from dnslb.api import messages

_HEADER = ("SERVER", "AVAILABLE", "OUTAGES", "DOWN", "PARTLY", "MAINT.", "WHEN")
_MARKS = {
    "d": ("█", "#", "down"),
    "p": ("▄", "+", "partly down"),
    "m": ("░", "=", "maintenance"),
    "u": ("▁", "_", "up"),
    "?": ("·", ".", "no data"),
}
"""For each letter of a timeline, worst first: its Unicode mark, its ASCII mark and its meaning."""
_BAR_WIDTH_MIN = 14
_BAR_WIDTH_MAX = 56


def server_availability_page(
    rows: Sequence[messages.ServerAvailability], now: str, terminal: Terminal
) -> list[str]:
    """Render the table, with the bars' period and legend below it."""
    if not rows:
        return [NO_DATA_TEXT]
    figures = [
        (
            record_value(row["address"]),
            format_percentage(row["available"]),
            str(row["outages"]),
            duration_cell(row["down_seconds"]),
            duration_cell(row["partly_down_seconds"]),
            duration_cell(row["maintenance_seconds"]),
        )
        for row in rows
    ]
    width = _BAR_WIDTH_MAX
    if terminal.width is not None:
        used = sum(max(map(len, column)) + 2 for column in zip(_HEADER[:-1], *figures, strict=True))
        room = terminal.width - used
        # Without room beside the figures, the table puts the bar on an indented line of its own.
        width = min(width, room if room >= _BAR_WIDTH_MIN else terminal.width - 4)
    cells = [
        (*texts, (_bar(row["timeline"], width, terminal), "warn" if row["outages"] else "dim"))
        for texts, row in zip(figures, rows, strict=True)
    ]
    legend = ", ".join(f"{marks[not terminal.unicode]} {marks[2]}" for marks in _MARKS.values())
    return [
        *table(_HEADER, cells, terminal, right=range(1, len(_HEADER) - 1)),
        "",
        *paragraph(f"The bars run from {clock(rows[0]['timeline_from'], now)} to now:", terminal),
        *paragraph(legend, terminal),
        *(_outage_lines(rows[0]["recent_outages"], now, terminal) if len(rows) == 1 else ()),
    ]


def _outage_lines(
    outages: Sequence[messages.ServerOutage], now: str, terminal: Terminal
) -> list[str]:
    rows = [(clock(o["since"], now), clock(o["ended_at"], now)) for o in outages]
    return ["", *table(("FAILED", "ENDED"), rows, terminal)] if rows else []


def _bar(timeline: str, width: int, terminal: Terminal) -> str:
    """Scale a timeline down. Each mark shows its worst state, so that no outage disappears."""
    size = len(timeline)
    slices = (timeline[i * size // width : (i + 1) * size // width] for i in range(width))
    letters = (next((letter for letter in _MARKS if letter in part), "?") for part in slices)
    return "".join(_MARKS[letter][not terminal.unicode] for letter in letters)
