"""Renders the availability of servers, each with a bar that shows when it was down. No I/O."""

from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from dnslb.api.codec import from_time, to_time
from dnslb.api.servers import server_id
from dnslbctl.render.availability import NO_DATA_TEXT, availability_cell, duration_cell
from dnslbctl.text.local_time import to_local
from dnslbctl.text.output import Terminal, clock, paragraph, record_value, table
lazy from dnslb.api import messages


class _Mark(NamedTuple):
    """The appearance of one state in a bar."""

    unicode: str
    ascii: str
    tone: str
    meaning: str

    def draw(self, length: int, terminal: Terminal) -> str:
        return terminal.paint(
            (self.unicode if terminal.unicode else self.ascii) * length, self.tone
        )


_HEADER = ("SERVER", "AVAILABLE", "OUTAGES", "DOWN", "PARTLY", "MAINT.", "")
_MARKS = {
    "d": _Mark("█", "#", "bad", "down"),
    "p": _Mark("▄", "+", "warn", "partly down"),
    "m": _Mark("░", "m", "maintenance", "maintenance"),
    "u": _Mark("━", "-", "ok", "up"),
    "?": _Mark("·", ".", "dim", "no data"),
}
"""The mark for each letter of a timeline, worst first."""
_AXIS_GAP = 2
"""The least number of spaces between two labels of the time axis."""
_BAR_WIDTH_MIN = 14
_BAR_WIDTH_MAX = 84


def server_availability_page(
    rows: Sequence[messages.ServerAvailability], now: str, terminal: Terminal
) -> list[str]:
    """Render the table, with a time axis above the bars and a legend below them."""
    if not rows:
        return [NO_DATA_TEXT]
    figures = [
        (
            record_value(server_id(row)),
            availability_cell(row["available"], row["maintenance_seconds"]),
            str(row["outages"]),
            duration_cell(row["down_seconds"]),
            duration_cell(row["partly_down_seconds"]),
            duration_cell(row["maintenance_seconds"]),
            "",
        )
        for row in rows
    ]
    table_lines = table(_HEADER, figures, terminal, right=range(1, len(_HEADER) - 1))
    indent = sum(max(map(len, column)) + 2 for column in zip(_HEADER, *figures, strict=True)) - 2
    line_width = terminal.width or indent + _BAR_WIDTH_MAX
    is_beside = line_width - indent >= _BAR_WIDTH_MIN
    if not is_beside:
        indent = 4
    width = min(line_width - indent, _BAR_WIDTH_MAX)
    start = rows[0]["timeline_from"]
    axis = terminal.paint(_time_axis(start, now, width, terminal), "dim")
    bars = (_bar(row["timeline"], width, terminal) for row in rows)
    lines = []
    for line, chart in zip(table_lines, (axis, *bars), strict=True):
        lines += [f"{line}  {chart}"] if is_beside else [line, " " * indent + chart]
    return [
        *lines,
        "",
        *paragraph(f"The bars run from {clock(start, now)} to now:", terminal),
        ", ".join(f"{mark.draw(1, terminal)} {mark.meaning}" for mark in _MARKS.values()),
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
    return "".join(_MARKS[letter].draw(len([*run]), terminal) for letter, run in groupby(letters))


def _time_axis(start: str, now: str, width: int, terminal: Terminal) -> str:
    """Label the bars with as many times as fit. Each is the start of the mark below its tick."""
    start_wall = from_time(start)
    span_s = from_time(now) - start_wall
    tick, end = ("┌", "now┐") if terminal.unicode else ("|", "now|")

    def label_at(column: int) -> str:
        timestamp = to_time(start_wall + span_s * column / width)
        if not now.endswith("Z"):
            timestamp = to_local(timestamp)
        if span_s > 1.5 * 86400:
            return f"{tick}{timestamp[5:10]} {timestamp[11:16]}"
        return tick + (timestamp[11:16] if span_s > 1800 else timestamp[11:19])

    label_count = max(1, width // (len(label_at(0)) + _AXIS_GAP + len(end)))
    axis = ""
    for index in range(label_count):
        column = index * width // label_count
        axis = axis.ljust(column) + label_at(column)
    if len(axis) + len(end) >= width:
        return axis
    return axis + end.rjust(width - len(axis))
