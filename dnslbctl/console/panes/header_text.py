"""Renders the header, the tab bar and the key bar as styled, clickable text of a given width.

The content of the header and tabs comes from `header_content`.
"""

from rich.style import Style
from rich.text import Text

from dnslbctl.console.panes import header_content
from dnslbctl.console.panes.header_content import Disconnection
from dnslbctl.console.panes.row_filter_sort import PANES
from dnslbctl.console.rows import NEXT_VIEW, REVIEW_LABEL, RowFormatter
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.styled_text import CLICK_ACTION_KEY

type KeyHint = tuple[str, str, str]
"""One entry of the key bar: key, label and action."""

_GLOBAL_HINTS: tuple[KeyHint, ...] = (
    ("/", "Filter", "filter"),
    (":", "More", "palette"),
    ("?", "Help", "help"),
    ("q", "Quit", "quit"),
)
_MARK_HINTS: tuple[KeyHint, ...] = (("space", "Mark", "mark"), ("e", "Save as text", "save"))
_HISTORY_HINTS: tuple[KeyHint, ...] = (("i", "Incidents", "incidents"), ("u", "Uptime", "uptime"))
_DROP_ORDER = ("palette", "pause", "why", "filter", "force", "uptime", "incidents")
"""The actions whose hints are left out, in this order, until the key bar fits."""
_WHY_HINT = ("w", "Why", "why")
_PAUSE_HINT = ("p", "Pause", "pause")
_MAINTENANCE_HINT = ("M", "Maintenance", "maintenance")
_OVERRIDE_HINTS = (("d", "Drain", "drain"), ("f", "Force", "force"), ("c", "Clear", "clear"))
_HINTS_BY_PANE: dict[str, tuple[KeyHint, ...]] = {
    "now": (*_HISTORY_HINTS, _WHY_HINT, _PAUSE_HINT),
    "endpoints": (*_OVERRIDE_HINTS, ("b", "Servers", "view"), _WHY_HINT, _PAUSE_HINT),
    "members": (
        ("a", "Add voter", "add_voter"),
        ("t", "Transfer", "transfer"),
        ("m", "Demote", "demote"),
        ("r", "Remove", "remove"),
    ),
    "changes": (("x", REVIEW_LABEL, "decide"), _WHY_HINT, _PAUSE_HINT, ("S", "Sync", "sync")),
    "events": (*_HISTORY_HINTS, _WHY_HINT, _PAUSE_HINT),
}
_MULTISELECT_ACTIONS = ("drain", "force", "clear", "decide")
_OFFLINE_ACTIONS = ("why", "decide", "view")
_READ_ONLY_ACTIONS = ("why", "view", "incidents", "uptime")


class BarRenderer:
    """Renders the header, tab bar and key bar. With `read_only`, command keys are omitted."""

    def __init__(self, fmt: RowFormatter, styler: TextStyler, *, read_only: bool = False) -> None:
        self._formatter = fmt
        self._styler = styler
        self._read_only = read_only

    def _append_clickable(self, text: Text, label: str, tone: str, action: str) -> None:
        style = Style.from_meta({CLICK_ACTION_KEY: f"run('{action}')"})
        text.append(self._styler.to_displayable(label), self._styler.style(tone) + style)

    def render_header(self, width: int, disconnection: Disconnection | None) -> Text:
        styler = self._styler
        fmt = self._formatter
        text = Text(no_wrap=True, overflow="crop")
        text.append(" dnslb ", styler.style("bold"))
        name = header_content.installation_name(fmt)
        text.append(styler.to_displayable(f"{name} "), styler.style("bold"))
        label, tone = header_content.status_label(fmt, disconnection)
        text.append(f" {label} " if styler.colour else f"[{label}]", styler.badge(tone))
        if self._read_only:
            text.append(" ")
            text.append("READ-ONLY", styler.style("held"))
        clock = header_content.clock(fmt)
        free_width = width - text.cell_len - len(clock) - 3
        for span_text, span_tone in header_content.header_fields(fmt, free_width):
            text.append(styler.to_displayable(span_text), styler.style(span_tone))
        text.append(" " * max(width - text.cell_len - len(clock) - 1, 1))
        text.append(clock, styler.style("dim"))
        return self._truncate(text, width)

    def render_tab_bar(self, width: int, active_pane: str) -> Text:
        """Render the tab bar, dropping row counts, then spacing, then problem indicators until it
        fits.
        """
        for show_counts, gap in ((True, 2), (True, 1), (False, 1), (False, 0)):
            text = self._tabs(active_pane, gap, show_counts=show_counts, show_problems=True)
            if text.cell_len <= width:
                return text
        text = self._tabs(active_pane, 0, show_counts=False, show_problems=False)
        return self._truncate(text, width)

    def _truncate(self, text: Text, width: int) -> Text:
        """Cut a bar that is too wide, and mark the cut."""
        if text.cell_len > width:
            text.truncate(max(width - 1, 0))
            text.append(self._styler.ellipsis)
        return text

    def _tabs(self, active_pane: str, gap: int, *, show_counts: bool, show_problems: bool) -> Text:
        styler = self._styler
        counts_by_pane = header_content.tab_counts(self._formatter)
        text = Text(no_wrap=True, overflow="crop")
        for i, pane in enumerate(PANES, 1):
            row_count, (problem_text, tone) = counts_by_pane.get(pane, ("", ("", "")))
            style = Style.from_meta({CLICK_ACTION_KEY: f"run('pane', '{pane}')"})
            is_active = pane == active_pane
            # The parentheses keep a count from being read as the next tab's key.
            shows_problem = problem_text and (show_problems or pane == "now")
            count = problem_text if shows_problem else row_count if show_counts else ""
            label = f" {i} {pane.capitalize()} "
            if is_active and not styler.colour:
                label = f"[{label[1:-1]}]"
            text.append(label, (styler.badge("key") if is_active else styler.style("")) + style)
            if count:
                text.append(f"({count})", styler.style(tone if shows_problem else "dim") + style)
            text.append(" " * gap)
        text.rstrip()
        return text

    def key_bar(
        self, width: int, pane: str, *, is_online: bool, uses_raft: bool, step: str, marked: int = 0
    ) -> Text:
        """Render the key bar for a pane.

        `is_online` is whether commands can be sent, and `uses_raft` whether membership commands
        apply. `step` is the label of the `x` key, or "" if it does nothing. `marked` is the number
        of marked rows.
        """
        hints = self._hints(pane, uses_raft=uses_raft, step=step, marked=marked)
        hints = self._fit_hints((*hints, *_GLOBAL_HINTS), width)
        extras = [hint for hint in _HISTORY_HINTS if hint not in _HINTS_BY_PANE[pane]]
        if pane in ("endpoints", "changes") and not self._read_only:
            extras += _MARK_HINTS
        text = Text(no_wrap=True, overflow="crop")
        for key, label, action in (*hints, *extras):
            works_offline = (key, label, action) in _GLOBAL_HINTS or action in _OFFLINE_ACTIONS
            is_disabled = not is_online and not works_offline
            fitting_text = text.copy()
            text.append(" ")
            self._append_clickable(text, key, "off" if is_disabled else "key", action)
            self._append_clickable(text, f" {label} ", "off" if is_disabled else "", action)
            if text.cell_len > width + 1:  # The last blank may be cut off.
                return fitting_text
        return text

    @staticmethod
    def _fit_hints(hints: tuple[KeyHint, ...], width: int) -> tuple[KeyHint, ...]:
        for dropped_action in _DROP_ORDER:
            if sum(len(key) + len(label) + 3 for key, label, _ in hints) <= width + 1:
                break
            hints = tuple(hint for hint in hints if hint[2] != dropped_action)
        return hints

    def _hints(self, pane: str, *, uses_raft: bool, step: str, marked: int) -> tuple[KeyHint, ...]:
        """Return the hints for a pane's own keys; the parameters are those of `key_bar`."""
        hints = _HINTS_BY_PANE[pane] if pane != "members" or uses_raft else ()
        if pane == "endpoints" and self._formatter.view == "names":
            # For a whole name, maintenance is what an operator usually wants, and not a drain.
            hints = (_MAINTENANCE_HINT, *(hint for hint in hints if hint[2] != "drain"))
        if self._read_only:
            hints = tuple(hint for hint in hints if hint[2] in _READ_ONLY_ACTIONS)
        next_view = NEXT_VIEW[self._formatter.view].capitalize()
        hints = tuple((k, next_view if a == "view" else w, a) for k, w, a in hints)
        if marked:
            hints = tuple(
                (k, f"{w} {marked}" if a in _MULTISELECT_ACTIONS else w, a) for k, w, a in hints
            )
        if step:
            hints = (("x", step, "decide"), *(hint for hint in hints if hint[0] != "x"))
        if self._formatter.model.has_data and self._formatter.model.status["pauses"]:
            hints = tuple((k, "Resume" if a == "pause" else w, a) for k, w, a in hints)
        return hints
