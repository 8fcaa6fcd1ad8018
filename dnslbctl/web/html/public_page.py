"""Renders the public status page. It gets only `PublicName` rows, and days without their causes."""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from dnslb.api.codec import from_time, time_key
from dnslbctl.connection.startup_wait import lacks_names
from dnslbctl.render.headline import Headline
from dnslbctl.text.output import count
from dnslbctl.web.html.document import document, utc_text
from dnslbctl.web.html.name_list import NameList, NameRow
from dnslbctl.web.public_names import PUBLIC_STATES, PublicName, Selection, public_names
from dnslbctl.web.view import View

REFRESH_S = 15
FILTER_NAMES_MIN = 10
NO_LEADER_S_MAX = 15.0
"""How long an election may take before this member's data counts as out of date."""


class _Wording(NamedTuple):
    symbol: str
    words: str
    tone: str
    headline: str


_WORDING_BY_STATE = {
    "down": _Wording("✗", "down", "bad", "Outage"),
    "partly-down": _Wording("▲", "partly down", "warn", "Partial outage"),
    "unknown": _Wording("?", "unknown", "aside", "Status unknown"),
    "maintenance": _Wording("‖", "in maintenance", "maintenance", "Planned maintenance"),
    "operational": _Wording("✓", "operational", "ok", "All services operational"),
}


class PublicPage:
    def __init__(self, selection: Selection) -> None:
        self._selection = selection
        self._names = NameList(with_causes=False)

    def render(self, view: View) -> str:
        headline = content = None
        if view.model.has_data:
            names = public_names(view.model, self._selection)
            content = self._names.render(
                "Services",
                [*map(_name_row, names)],
                view.uptime.history,
                states=PUBLIC_STATES if len(names) >= FILTER_NAMES_MIN else (),
                notice=_history_notice(view),
            )
            if _is_current(view):
                headline = _headline(names)
        return document(
            "Service status",
            headline,
            content,
            updated_s=view.updated_s,
            refresh_s=REFRESH_S,
            stale_detail="The current status is unknown.",
        )


def _is_current(view: View) -> bool:
    status = view.model.status
    leaderless_s = view.model.now_s() - time_key(status["leader_seen_at"])
    is_cut_off = status["role"] == "removed" or (status["stale"] and leaderless_s > NO_LEADER_S_MAX)
    return not (view.offline or is_cut_off or lacks_names(status))


def _name_row(name: PublicName) -> NameRow:
    symbol, words, tone, _ = _WORDING_BY_STATE[name.state]
    note = ""
    if name.maintenance is not None:
        start, end = (utc_text(from_time(time), with_seconds=False) for time in name.maintenance)
        note = f"Planned maintenance from {start} until {end}"
    return NameRow(
        name.name, name.state, (f"{symbol} {words}", tone), name.lb, (note, "maintenance")
    )


def _history_notice(view: View) -> str:
    if view.uptime.history is not None and view.uptime.problem:
        return "The uptime history may be incomplete."
    return ""


def _headline(names: Sequence[PublicName]) -> Headline:
    counts = Counter(name.state for name in names)
    worst = min(counts, key=PUBLIC_STATES.index, default="unknown")
    parts = [
        f"{counts[state]:,} {_WORDING_BY_STATE[state].words}"
        for state in PUBLIC_STATES
        if counts[state]
    ]
    detail = f"{count(len(names), 'service')}: {', '.join(parts)}." if len(counts) > 1 else ""
    return Headline(_WORDING_BY_STATE[worst].headline, _WORDING_BY_STATE[worst].tone, detail)
