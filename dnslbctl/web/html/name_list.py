"""Renders the list of names of both pages, with its filter."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import htpy as h
from markupsafe import Markup, escape

from dnslbctl.render.availability import format_percentage
from dnslbctl.text.output import Span, sanitize
from dnslbctl.web.days import DAY_COUNT, Day, History, availability
from dnslbctl.web.html import bars
from dnslbctl.web.html.document import badge, section

_UNBROKEN_NAME_LENGTH_MAX = 20
# These are rendered for each name every time. They escape as htpy does, but are much faster.
_ROW = Markup('<li id="name-{}" data-state="{}">{}{}</li>')
_OPTION = Markup('<option value="{0}">{0}</option>')


class NameRow(NamedTuple):
    """The content of a name's row, apart from its uptime."""

    name: str
    state: str
    """The value by which the state filter finds it."""
    state_cell: Span
    lb: str
    """The key of its days in the history."""
    note: Span = ("", "")
    servers: Span = ("", "")
    labels: tuple[str, ...] = ()


class _Uptime(NamedTuple):
    days: tuple[Day, ...]
    html: Markup


class NameList:
    """Renders each row again only when it has changed."""

    def __init__(self, *, with_causes: bool) -> None:
        self._with_causes = with_causes
        self._uptime_by_lb: dict[str, _Uptime] = {}
        self._cells_by_row: dict[NameRow, Markup] = {}

    def render(
        self,
        title: str,
        rows: Sequence[NameRow],
        history: History | None,
        *,
        states: Sequence[str],
        notice: str,
    ) -> h.Element:
        """Return the section, which has a filter if there are ``states`` to choose from."""
        self._cells_by_row = {row: self._cells_by_row.get(row) or _cells(row) for row in rows}
        self._uptime_by_lb = {row.lb: self._uptime(row, history) for row in rows if history}
        has_servers = any(row.servers[0] for row in rows)
        columns = h.div(".columns", aria_hidden="true")[
            h.span(".name")["Name"],
            h.span(".state")["State"],
            has_servers and h.span(".servers")["In DNS"],
            history is not None
            and [h.span(".days")[f"Last {DAY_COUNT} days"], h.span(".uptime")["Uptime"]],
        ]
        card = h.div(class_=["card", {"with-servers": has_servers, "with-bars": bool(history)}])[
            bool(rows) and columns,
            h.ul("#rows")[Markup("".join(map(self._row, rows)))],
            h.p("#no-match.empty", hidden=True)["No name matches the filter."],
            not rows and h.p(".empty")["There are no names."],
        ]
        return section(
            "names",
            title,
            [
                notice and h.p("#notice.dim")[sanitize(notice)],
                history is not None and bars.legend(history),
                card,
            ],
            _filter(rows, states) if states else None,
        )

    def _uptime(self, row: NameRow, history: History) -> _Uptime:
        days = history.days_of(row.lb)
        cached = self._uptime_by_lb.get(row.lb)
        if cached is not None and cached.days is days:
            return cached
        bar = bars.bar(row.name, days, history.until_s, with_causes=self._with_causes)
        text = "updating" if days[-1].is_outdated else format_percentage(availability(days))
        return _Uptime(days, Markup(h.fragment[bar, h.span(".uptime")[text]]))

    def _row(self, row: NameRow) -> str:
        uptime = self._uptime_by_lb.get(row.lb)
        return _ROW.format(
            row.name, row.state, self._cells_by_row[row], uptime.html if uptime else ""
        )


def _cells(row: NameRow) -> Markup:
    # On a phone, a long name wraps after a dot, and not within a word.
    name = escape(sanitize(row.name))
    if len(row.name) > _UNBROKEN_NAME_LENGTH_MAX:
        name = name.replace(".", Markup(".<wbr>"))
    labels = ((" ", h.span(".label")[sanitize(label)]) for label in row.labels)
    cells = [h.div(".name")[h.strong[name], labels], h.span(".state")[badge(row.state_cell)]]
    for kind, (text, tone) in (("servers", row.servers), ("note", row.note)):
        if text:
            cells.append(h.span(class_=[kind, tone])[sanitize(text)])
    return Markup(h.fragment[cells])


def _filter(rows: Iterable[NameRow], states: Sequence[str]) -> h.Element:
    labels = sorted({sanitize(label) for row in rows for label in row.labels})
    return h.search("#filter")[
        h.output("#matches.dim"),
        h.input("#q", type="search", placeholder="Filter", aria_label="Filter by text"),
        bool(labels)
        and h.select("#label", aria_label="Filter by label")[
            h.option(value="")["All labels"],
            Markup("".join(_OPTION.format(label) for label in labels)),
        ],
        h.select("#state", aria_label="Filter by state")[
            h.option(value="")["All states"],
            (h.option(value=state)[state.replace("-", " ")] for state in states),
        ],
    ]
