"""Renders the operators' page, with the cells and sentences of the commands and the console."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import cast

import htpy as h

from dnslb.api import messages
from dnslb.api.names import STATES, sort_names
from dnslb.api.servers import SHOWN_STATES, shown_state, sort_servers
from dnslbctl.render import alerts, names, overrides, servers
from dnslbctl.render.headline import describe_evaluation, headline
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.display_terms import SEVERITY_STYLES
from dnslbctl.text.output import Cell, Terminal, age_of, sanitize
from dnslbctl.text.record_age import with_record_age
from dnslbctl.web.html.document import badge, document, section
from dnslbctl.web.html.name_list import NameList, NameRow
from dnslbctl.web.view import View

REFRESH_S = 5
ALERTS_SHOWN = 5
ROWS_SHOWN = 12
"""The rows of a table beyond these are folded away, so that the next section stays in reach."""
_SERVERS_WIDTH = 60
_TERMINAL = Terminal(width=None, colour=False, unicode=True)


class OperatorPage:
    def __init__(self) -> None:
        self._names = NameList(with_causes=True)

    def render(self, view: View) -> str:
        model = view.model
        is_current = model.has_data and not view.offline
        return document(
            "dnslb",
            headline(model.status, model.members) if is_current else None,
            self._sections(view) if model.has_data else None,
            updated_s=view.updated_s,
            refresh_s=REFRESH_S,
            stale_detail=_stale_detail(view.offline),
            subtitle=_describe_instance(model.status) if model.has_data else "",
            below_headline=_impact(model.status) if is_current else None,
        )

    def _sections(self, view: View) -> h.Node:
        model = view.model
        server_rows = sort_servers(model.servers.all(), ["state"])
        work = _work_rows(model)
        name_list = self._names.render(
            "Names",
            [*map(_name_row, sort_names(model.names.all(), ["state"]))],
            view.uptime.history,
            states=STATES,
            notice=_names_notice(view),
        )
        return [
            _incidents(model),
            _totals(model.status, server_rows, len(work)),
            _servers(server_rows, model.timestamp),
            name_list,
            section("work", "Planned work and overrides", _table("work", _WORK_HEADER, work)),
        ]


def _stale_detail(offline: str) -> str:
    """Explain a lost daemon; or else, for when the script shows the banner, a lost page."""
    if not offline:
        return "This page is not being updated; is dnslbctl web running and reachable?"
    reason = offline.partition("\n")[0].removesuffix(":")  # The log has the other lines.
    return f"{reason[0].upper()}{reason[1:]}"


def _describe_instance(status: messages.Status) -> str:
    return f"{status['instance_id']} · {status['role']} · {status['version']}"


def _impact(status: messages.Status) -> h.Node:
    if not status["loadbalancers"]["total"]:
        return None
    impact = status["impact"]
    text = sanitize(with_record_age(impact["sentence"], status))
    return h.p(class_={"dim": impact["level"] == "none"})[f"Impact: {text}"]


def _names_notice(view: View) -> str:
    notices = [describe_evaluation(view.model.status)]
    if view.uptime.problem:
        state = "unavailable" if view.uptime.history is None else "incomplete"
        notices.append(f"The uptime history is {state}: {view.uptime.problem}")
    return ". ".join(filter(None, notices))


def _name_row(row: messages.Name) -> NameRow:
    return NameRow(
        row["name"],
        row["state"],
        names.state_cell(row, _TERMINAL),
        row["name"],
        names.note_cell(row),
        names.servers_cell(row, _SERVERS_WIDTH),
        tuple(f"{key}={value}" for key, value in row["labels"].items()),
    )


def _incidents(model: ViewModel) -> h.Node:
    """Return the open incidents and the alerts, or nothing if there are none."""
    status = model.status
    incident_items = [
        h.li[
            h.strong(class_=tone)[text],
            h.span(".dim")[f" for {age_of(i['since'], model.timestamp)}"],
        ]
        for i, (text, tone) in zip(status["incidents"], alerts.incident_texts(status), strict=True)
    ]
    alert_items = [_alert(alert, model.timestamp) for alert in alerts.root_cause_alerts(status)]
    return [
        section(id_, title, h.div(".card")[_folded(id_, h.ul(".items"), items, ALERTS_SHOWN)])
        for id_, title, items in (
            ("incidents", "Open incidents", incident_items),
            ("alerts", "Alerts", alert_items),
        )
        if items
    ]


def _alert(alert: messages.Attention, now: str) -> h.Element:
    symbol, label, tone = SEVERITY_STYLES[alert["severity"]]
    return h.li[
        badge((f"{_TERMINAL.symbol(symbol)} {label.lower()}", tone)),
        " ",
        h.strong[alerts.alert_heading(alert)],
        h.span(".dim")[f" {alerts.alert_age(alert, now)}"],
        h.p[sanitize(alert["sentence"])],
        alert["next"] and h.p(".dim")[f"Next: {sanitize(alert['next'])}"],
    ]


def _totals(status: messages.Status, rows: Sequence[messages.Server], work_count: int) -> h.Element:
    """Return the counts, which also link to their sections."""
    tally = cast(Mapping[str, int], status["loadbalancers"])
    name_counts = Counter({state: tally[state] for state in STATES})
    server_counts = Counter(map(shown_state, rows))
    tiles = (
        ("servers", "Servers", len(rows), _describe_counts(server_counts, SHOWN_STATES)),
        ("names", "Names", name_counts.total(), _describe_counts(name_counts, STATES)),
        ("work", "Planned work", work_count, "including overrides" if work_count else "none"),
    )
    return h.nav("#totals")[
        (
            h.a(".card", href=f"#{id_}")[
                h.span[title], h.strong[f"{total:,}"], h.span(".dim")[detail]
            ]
            for id_, title, total, detail in tiles
        )
    ]


def _describe_counts(counts: Counter[str], states: Iterable[str]) -> str:
    parts = (f"{counts[s]:,}\N{NO-BREAK SPACE}{s.replace('-', ' ')}" for s in states if counts[s])
    return ", ".join(parts) or "none"


def _servers(rows: Sequence[messages.Server], now: str) -> h.Element:
    has_sites = any(server["sites"] for server in rows)
    header = ["Server", "State", *(["Site"] if has_sites else []), "For", "In DNS", "Cause"]
    cells: list[list[Cell]] = [
        [
            servers.server_cell(server, with_addresses=True),
            servers.state_cell(server, _TERMINAL),
            *([",".join(server["sites"])] if has_sites else []),
            age_of(server["since"], now),
            servers.dns_cell(server),
            servers.cause_cell(server),
        ]
        for server in rows
    ]
    return section("servers", "Servers", _table("servers", header, cells))


_WORK_HEADER = ("Target", "Type", "Name", "By", "When", "Reason")


def _work_rows(model: ViewModel) -> list[list[Cell]]:
    """Return the overrides and windows. An acknowledgement is shown with its incident instead."""
    entries = [entry for entry in model.overrides if entry["kind"] != "ack"]
    rows = overrides.override_rows(entries, model.timestamp, model.servers.server_by_address)
    rows = overrides.fold_rows(rows, _TERMINAL)
    return [
        [row.target, (row.type.replace("-", " "), "held"), row.name, row.by, row.expiry, row.reason]
        for row in rows
    ]


def _table(id_: str, header: Sequence[str], rows: Sequence[Sequence[Cell]]) -> h.Element:
    """Return a table whose first column names each row, and whose second is a badge."""
    if not rows:
        return h.div(".card")[h.p(".empty")["None."]]
    table = h.table(class_=id_)
    titles = h.thead[h.tr[(h.th[title] for title in header)]]
    body = [_table_row(header, row) for row in rows]
    return h.div(".card")[
        table[titles, h.tbody[body[:ROWS_SHOWN]]], _rest(id_, table, body[ROWS_SHOWN:])
    ]


def _table_row(header: Sequence[str], row: Sequence[Cell]) -> h.Element:
    (name, _), state, *others = ((cell, "") if isinstance(cell, str) else cell for cell in row)
    return h.tr[
        h.th[sanitize(name)],
        h.td[badge(state)],
        (
            h.td(class_=tone or None, data_title=title)[sanitize(text)]
            for title, (text, tone) in zip(header[2:], others, strict=True)
        ),
    ]


def _folded(id_: str, parent: h.Element, items: Sequence[h.Element], shown_count: int) -> h.Node:
    return [parent[items[:shown_count]], _rest(id_, parent, items[shown_count:])]


def _rest(id_: str, parent: h.Element, items: Sequence[h.Element]) -> h.Node:
    if not items:
        return None
    return h.details(id=f"more-{id_}")[h.summary[f"{len(items):,} more"], parent[items]]
