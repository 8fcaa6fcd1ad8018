"""Renders a name's uptime bar as one element, so that thousands of them stay cheap.

Its style has one gradient for each kind of day, which page.css draws in a shape of its own. For the
script, ``data-days`` has a letter for each day, and ``data-notes`` the lines of the unusual days.
"""

import json
from collections.abc import Sequence
from itertools import groupby

import htpy as h

from dnslb.api.codec import to_time
from dnslb.api.text import and_more
from dnslbctl.text.output import duration_text, sanitize
from dnslbctl.web.days import DAY_COUNT, DAY_S, Day, DayOutage, History
from dnslbctl.web.html.document import utc_text

OUTAGES_PER_DAY_MAX = 5
CAUSE_LENGTH_MAX = 160
_LETTER_BY_KIND = {"up": "u", "partly-down": "p", "down": "d", "planned": "m", "no-data": "n"}
_LABEL_BY_KIND = {
    "up": "up",
    "partly-down": "partly down",
    "down": "down",
    "planned": "maintenance",
    "no-data": "no data",
}


def bar(name: str, days: Sequence[Day], until_s: float, *, with_causes: bool) -> h.Element:
    notes = {
        index: lines
        for index, day in enumerate(days)
        if (lines := _day_lines(day, until_s, with_causes))
    }
    return h.div(
        ".bar",
        tabindex=0,
        role="slider",
        aria_label=f"Daily uptime of {sanitize(name)}",
        aria_valuemax=DAY_COUNT - 1,
        aria_valuenow=DAY_COUNT - 1,
        style=_gradients(days),
        data_days="".join(_LETTER_BY_KIND[day.kind] for day in days),
        data_notes=json.dumps(notes, ensure_ascii=False, separators=(",", ":")) if notes else None,
    )


def legend(history: History) -> h.Element:
    """Explain the kinds of days. The script takes their labels and the first date from here."""
    first_date = to_time(history.first_day * DAY_S)[:10]
    return h.div("#legend", data_first_date=first_date)[
        h.span[f"Days and uptime from {first_date} until {utc_text(history.until_s)}"],
        (
            h.span(data_kind=letter)[h.i(class_=f"key-{letter}"), _LABEL_BY_KIND[kind]]
            for kind, letter in _LETTER_BY_KIND.items()
        ),
    ]


def _gradients(days: Sequence[Day]) -> str:
    stops_by_letter: dict[str, list[str]] = {}
    start = 0
    for kind, run in groupby(day.kind for day in days):
        end = start + len([*run])
        letter = _LETTER_BY_KIND[kind]
        stops = f"#0000 0 {start / DAY_COUNT:.2%},var(--c{letter}) 0 {end / DAY_COUNT:.2%}"
        stops_by_letter.setdefault(letter, []).append(stops)
        start = end
    return ";".join(f"--{letter}:{','.join(stops)}" for letter, stops in stops_by_letter.items())


def _day_lines(day: Day, until_s: float, with_causes: bool) -> list[str]:
    """Describe a day, unless its kind says everything."""
    if day.is_outdated:
        return ["the state has changed; this day is being updated"]
    if not day.outages and day.no_data_s < 1:
        return []
    longest = sorted(day.outages, key=lambda outage: (outage.kind != day.kind, -outage.seconds))
    shown = sorted(longest[:OUTAGES_PER_DAY_MAX], key=lambda outage: outage.since_s)
    lines = [_outage_line(outage, until_s, with_causes) for outage in shown]
    if len(shown) < len(day.outages):
        lines.append(and_more(len(day.outages) - len(shown), before=""))
    if day.no_data_s >= 1:
        if day.up_s and not day.outages:
            lines.append("no outage recorded")
        lines.append(f"no data for {duration_text(day.no_data_s)}")
    return lines


def _outage_line(outage: DayOutage, until_s: float, with_cause: bool) -> str:
    start = to_time(outage.since_s)[11:16]
    text = f"{start} {_LABEL_BY_KIND[outage.kind]} for {duration_text(outage.seconds)}"
    if outage.is_ongoing:
        text += f", ongoing at {to_time(until_s)[11:19]}"
    if not (with_cause and outage.cause):
        return text
    ellipsis = "…" if len(outage.cause) > CAUSE_LENGTH_MAX else ""
    return f"{text}: {sanitize(outage.cause[:CAUSE_LENGTH_MAX])}{ellipsis}"
