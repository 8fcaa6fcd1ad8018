"""Renders the outage report as text or CSV, for the command and the console. No I/O."""

import re
from collections.abc import Iterator, Sequence
from functools import cache, partial
from typing import NamedTuple
lazy import csv
lazy import io

from dnslb.api.codec import from_time
from dnslb.api.report import Period, Report, Uptime
from dnslb.api.text import join_limited
from dnslbctl.render.availability import availability_cell, duration_cell
from dnslbctl.state.folding import Fold, Occurrence, fold_occurrences
from dnslbctl.text.local_time import to_local
from dnslbctl.text.output import (
    Cell,
    Terminal,
    clock,
    count,
    duration_text,
    paragraph,
    sanitize,
    table,
)

_KIND_CELLS = {
    "down": ("down", "bad"),
    "partly-down": ("partly down", "warn"),
    "planned": ("planned", "maintenance"),
    "no-data": ("no data", "dim"),
}
_LISTED_GAP_S_MIN = 60.0
"""The text only sums up shorter periods without data, such as those of restarts."""
_UPTIME_ROWS_MAX = 20
_FOLDED_NAMES_SHOWN_MAX = 3
_CSV_COLUMNS = ("name", "kind", "since", "ended_at", "seconds", "cause", "available")
_FORMULA_START = re.compile(r"""(?:^|;)(?=[ "]*[=+@-])""")


class _Row(NamedTuple):
    """An outage or a period without data. The fields are the first columns of the CSV."""

    name: str
    """Empty if the row applies to all names."""
    kind: str
    since: str
    ended_at: str | None
    seconds: float
    cause: str


def _rows(report: Report) -> list[_Row]:
    """Return the outages and the periods without data, oldest first."""
    rows = [_Row(**outage) for outage in report["outages"]]
    rows += (_gap_row("", gap, "nothing was recorded") for gap in report["no_data"])
    cause = "health unknown" if report["by"] == "name" else "health unknown, or only a spare"
    for uptime in report["uptime"]:
        rows += (_gap_row(uptime["name"], gap, cause) for gap in uptime["no_data"])
    return sorted(rows, key=lambda row: from_time(row.since))


def _gap_row(name: str, gap: Period, cause: str) -> _Row:
    return _Row(name, "no-data", gap["since"], gap["until"], _seconds_of(gap), cause)


def _seconds_of(period: Period) -> float:
    return round(from_time(period["until"]) - from_time(period["since"]), 3)


def _is_long(gap_s: float) -> bool:
    return gap_s >= _LISTED_GAP_S_MIN


def report_page(report: Report, now: str, terminal: Terminal, *, should_fold: bool) -> list[str]:
    """Render the outages, and then the uptime.

    With ``should_fold``, an outage of many names is one line, and only the worst uptimes appear.
    """
    zone = now[10:]  # Without the present date, `clock` prints that of every time.
    period = f"from {clock(report['since'], zone)} to {clock(report['until'], zone)}"
    if not report["uptime"]:
        return paragraph(f"No data {period}.", terminal)
    lines = _outage_table(report, zone, terminal, should_fold=should_fold)
    if not report["outages"]:
        lines.append("No outages were recorded.")
    lines += ["", *paragraph(f"Uptime {period}:", terminal)]
    lines += _uptime_table(report, terminal, should_fold=should_fold)
    if gap_s := sum(map(_seconds_of, report["no_data"])):
        text = f"Nothing was recorded for {duration_text(gap_s)}; time without data is not counted."
        lines += paragraph(text, terminal)
    return lines


def _outage_table(report: Report, zone: str, terminal: Terminal, *, should_fold: bool) -> list[str]:
    rows = [row for row in _rows(report) if row.kind != "no-data" or _is_long(row.seconds)]
    if not rows:
        return []
    folds = (
        fold_occurrences(rows, _occurrence) if should_fold else [Fold(None, [row]) for row in rows]
    )
    format_time = cache(partial(clock, now=zone))
    noun = report["by"]
    cell_rows: list[Sequence[Cell]] = []
    for fold in folds:
        first = fold.items[0]
        name, cause = first.name or f"all {noun}s", first.cause
        duration = duration_text(max(row.seconds for row in fold.items))
        if len(fold.items) > 1:
            name = f"{terminal.symbol('folded')} {fold.count_text(noun)}"
            names = join_limited([row.name for row in fold.items], _FOLDED_NAMES_SHOWN_MAX)
            cause = f"{cause} ({names})"
            if duration_text(min(row.seconds for row in fold.items)) != duration:
                duration = f"up to {duration}"
        if first.ended_at is None:
            duration += " so far"
        cell_rows.append((name, format_time(first.since), duration, _KIND_CELLS[first.kind], cause))
    return table((noun.upper(), "START", "DURATION", "KIND", "CAUSE"), cell_rows, terminal)


def _occurrence(row: _Row) -> Occurrence:
    return Occurrence((row.kind, row.cause, row.ended_at is None), row.name, row.since)


def _uptime_table(report: Report, terminal: Terminal, *, should_fold: bool) -> list[str]:
    rows = sorted(report["uptime"], key=_worst_first)
    others: list[Uptime] = []
    if should_fold and len(rows) > _UPTIME_ROWS_MAX:
        shown_count = min(sum(map(_is_notable, rows)), _UPTIME_ROWS_MAX)
        rows, others = rows[:shown_count], rows[shown_count:]
    header = (report["by"].upper(), "UPTIME", "OUTAGES", "DOWN", "PLANNED", "NO DATA", "")
    lines = table(header, map(_uptime_cells, rows), terminal, right=range(1, 6)) if rows else []
    if others:
        noun = f"other {report['by']}" if rows else report["by"]
        text = f"{count(len(others), noun)}: {_describe_others(others)}"
        lines += paragraph(text, terminal)
    return lines


def _is_notable(row: Uptime) -> bool:
    has_downtime = bool(row["down_seconds"] or row["planned_seconds"])
    has_long_gap = any(_is_long(_seconds_of(gap)) for gap in row["no_data"])
    return row["available"] != 1 or has_downtime or has_long_gap


def _worst_first(row: Uptime) -> tuple[float, bool]:
    return 1.0 if row["available"] is None else row["available"], not _is_notable(row)


def _uptime_cells(row: Uptime) -> Sequence[Cell]:
    return (
        row["name"],
        availability_cell(row["available"], row["planned_seconds"]),
        (str(row["outages"]), "warn" if row["outages"] else ""),
        duration_cell(row["down_seconds"]),
        duration_cell(row["planned_seconds"]),
        duration_cell(row["no_data_seconds"]),
        "",
    )


def _describe_others(rows: Sequence[Uptime]) -> str:
    """Sum up the rows that a folded table omits."""
    known = [row["available"] for row in rows if row["available"] is not None]
    if not known:
        return "unknown"
    text = availability_cell(min(known), 0.0)
    if min(known) < max(known):
        text += " or better"
    return text if len(known) == len(rows) else f"{text}, but unknown for {len(rows) - len(known)}"


def report_csv(report: Report, *, is_local: bool) -> str:
    """Render the outages and periods without data, and then a row of kind "total" for each name."""
    convert_time = cache(to_local) if is_local else str
    buffer = io.StringIO()
    writer = csv.writer(buffer, lineterminator="\n")
    writer.writerow(_CSV_COLUMNS)
    for name, kind, since, until, seconds, cause, available in _csv_rows(report):
        times = convert_time(since), until and convert_time(until)
        writer.writerow((_as_text(name), kind, *times, seconds, _as_text(cause), available))
    return buffer.getvalue()


def _csv_rows(
    report: Report,
) -> Iterator[tuple[str, str, str, str | None, float | None, str, float | None]]:
    for row in _rows(report):
        yield (*row, None)
    for uptime in report["uptime"]:
        period = uptime["covers_since"], uptime["covers_until"]
        yield uptime["name"], "total", *period, None, "", uptime["available"]


def _as_text(text: str) -> str:
    """Escape control characters, and keep a spreadsheet from running the text as a formula.

    Spreadsheets in many locales also start a cell after a semicolon.
    """
    return _FORMULA_START.sub(r"\g<0>'", sanitize(text))
