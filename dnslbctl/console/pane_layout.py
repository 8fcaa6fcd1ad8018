"""Lays out the five panes and the bars around them, and repaints what changed.

The cost of a repaint depends on the visible changes, not on the number of endpoints.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any

from textual.app import ComposeResult
from textual.containers import Horizontal, Vertical
from textual.screen import Screen
from textual.widgets import Label

from dnslbctl.console import background
from dnslbctl.console.actions import CommandActions
from dnslbctl.console.columns import AGENT_COLUMNS_MAX, columns
from dnslbctl.console.connection import DaemonConnection
from dnslbctl.console.panes import details, header_content, row_filter_sort
from dnslbctl.console.panes.header_text import BarRenderer
from dnslbctl.console.panes.multiselect import MarkedRows
from dnslbctl.console.panes.pane_heights import HeightDemand, allocate
from dnslbctl.console.rows import REPAIR, RowFormatter
from dnslbctl.console.screens.base import BaseScreen
from dnslbctl.console.screens.form import FormScreen
from dnslbctl.console.terminal import theme
from dnslbctl.console.terminal.styles import DARK, TextStyler
from dnslbctl.console.widgets.pane import DETAIL_LINES, Pane
from dnslbctl.console.widgets.rowlist import RowList
from dnslbctl.console.widgets.styled_text import StyledText
from dnslbctl.console.widgets.text_input import TextInput
from dnslbctl.pages.headline import headline
from dnslbctl.pages.overview import client_impact_lines, overview
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line, Terminal, sanitize

PAINT_S = 0.2
"""The minimum number of seconds between repaints caused by events."""
WIDE, TALL, ROOMY = 130, 36, 30
"""Terminal size thresholds: the columns (`WIDE`) and lines (`TALL`) needed to show all panes, and
the lines (`ROOMY`) needed to show endpoint details.
"""
CONTAINERS = {
    "left": ("now", "endpoints"),
    "right": ("members", "changes"),
    "sides": ("now", "endpoints", "members", "changes"),
}
"""The panes inside each layout container, by the container's id."""
_EMPTY = {
    "now": "no alerts",
    "endpoints": "no endpoints",
    "members": "no members",
    "changes": "no changes",
    "events": "no events",
}
_DEPENDS = {
    "now": {"status"},
    "endpoints": {"rows", "names"},
    "members": {"members"},
    "changes": {"changes"},
    "events": {"events"},
}
"""The parts of the view model that determine each pane's list of rows."""


def _is_endpoint(key: Hashable) -> bool:
    return isinstance(key, tuple)


class PaneLayout(CommandActions):
    """The console's main screen: the panes, the bars, and their repainting.

    `clock` returns monotonic seconds. With `read_only`, all commands are disabled.
    """

    CSS_PATH = "app.tcss"
    TITLE = "dnslbctl"

    def __init__(
        self,
        client: DaemonConnection,
        terminal: Terminal,
        clock: Callable[[], float] = time.monotonic,
        *,
        read_only: bool = False,
    ) -> None:
        # Without colours, also use the terminal's own background.
        super().__init__(ansi_color=None if terminal.colour else True)
        self.client = client
        self.picture = ViewModel()
        self.rows = RowFormatter(self.picture, terminal)
        self.ink = TextStyler(
            colour=terminal.colour, unicode=terminal.unicode, light=terminal.light
        )
        self.active = row_filter_sort.PANES[0]
        self.offline = "not connected yet"
        self.read_only = read_only
        self.marks = {
            "endpoints": MarkedRows(self._endpoint_exists),
            "changes": MarkedRows(self._is_held),
        }
        self._clock = clock
        self._heard_at = clock()
        self._frame = BarRenderer(self.rows, self.ink, read_only=read_only)
        self._changed: set[str] = set()
        self._outdated: set[str] = set()
        """The panes whose row lists must be rebuilt."""
        self._painted_at = -PAINT_S
        self._paint_due = False
        self._sorts = {pane: next(iter(sorts)) for pane, sorts in row_filter_sort.SORTS.items()}
        self._words: dict[str, str] = {}
        self._led_to: dict[str, tuple[Hashable, tuple[str, str], str]] = {}
        """For each pane, the row that the user jumped to from an alert, with that alert's key and
        start time.
        """
        self._zoomed = False
        self._votes: tuple[Hashable, details.Votes] | None = None
        self._wide = False
        self._asks = self._changed_since_asked = False
        """Whether a preview request is in flight, and whether the state has changed since it was
        sent.
        """
        self._arrangement: tuple[bool, str, bool] | None = None
        self._base: Screen[object]
        bars = ("header", "tabs", "banner", "keys")
        self._bars = {name: StyledText(self.ink, name=name, classes="bar") for name in bars}
        self._summary = StyledText(self.ink, name="summary")
        self._summary.border_title = "Summary"
        self._panes = self._create_panes()

    def _create_panes(self) -> dict[str, Pane]:
        row_of: dict[str, Callable[[Any], Any]] = {
            "now": self.rows.alert_cells,
            "endpoints": self.rows.endpoint,
            "members": self.rows.member,
            "changes": self.rows.change,
            "events": self.rows.event,
        }
        return {
            pane: Pane(
                pane,
                f"{i} {pane.capitalize()}",
                RowList(
                    row_of[pane],
                    partial(columns, pane, self.rows),
                    self.ink,
                    is_worst=_is_endpoint if pane == "endpoints" else None,
                    marked=self.marks[pane].keys if pane in self.marks else (),
                    clock=self._clock,
                    name=pane,
                ),
                self.ink,
                is_told=pane == "now",
            )
            for i, pane in enumerate(row_filter_sort.PANES, 1)
        }

    # ------------------------------------------------------------------------------------ layout

    def get_default_screen(self) -> BaseScreen:
        return BaseScreen(id="_default")

    def compose(self) -> ComposeResult:
        yield self._bars["header"]
        yield self._bars["tabs"]
        yield self._bars["banner"]
        with Vertical(id="panes"):
            with Horizontal(id="sides"):
                with Vertical(id="left"):
                    yield self._panes["now"]
                    yield self._panes["endpoints"]
                with Vertical(id="right"):
                    yield self._summary
                    yield self._panes["members"]
                    yield self._panes["changes"]
            yield self._panes["events"]
        with Horizontal(id="filter"):
            yield Label(" / ")
            yield TextInput(
                placeholder="words that must all match; enter applies, esc clears",
                compact=True,
                id="words",
            )
        yield self._bars["keys"]

    def get_theme_variable_defaults(self) -> dict[str, str]:
        return theme.variables(DARK)

    def watch_theme(self, name: str) -> None:
        """Apply the theme that the user chose in the command palette."""
        palette = theme.PALETTES.get(name)
        if palette is not None and palette is not self.ink.palette:
            self.ink.set_palette(palette)
            self.lay_out()

    def on_mount(self) -> None:
        for one in theme.themes():
            self.register_theme(one)
        self.theme = theme.name_of(self.ink.palette)
        self._base = self.screen
        self.set_class(not self.ink.unicode, "ascii")
        for name, pane in self._panes.items():
            pane.rows.empty = _EMPTY[name]
        self._arrange()
        self._base.set_focus(self._panes[self.active].rows)
        self.start()

    def start(self) -> None:
        """Start background work once the screen is mounted. Implemented by subclasses."""

    def on_resize(self) -> None:
        self.call_after_refresh(self._arrange)

    def _arrange(self) -> None:
        """Show either all panes or only the active one, depending on terminal size and zoom."""
        size = self._base.size
        wide = size.width >= WIDE and size.height >= TALL and not self._zoomed
        self._wide = wide
        # Restyling the whole screen is slow, so do it only when the arrangement changes.
        arrangement = (wide, "" if wide else self.active, size.height >= ROOMY)
        if arrangement == self._arrangement:
            self.paint()
            return
        self._arrangement = arrangement
        self._base.set_class(wide, "wide")
        for name, pane in self._panes.items():
            pane.set_class(name == self.active, "active")
            pane.detail.display = self._has_detail(name)
        for side, panes in CONTAINERS.items():
            self._base.query_one(f"#{side}").set_class(self.active in panes, "active")
        self._panes["now"].rows.wraps = wide
        self._panes["events"].rows.wraps = True
        self._size_panes()
        if self.picture.known:
            # Repaint now, or a pane that becomes visible would briefly show outdated details.
            self._paint_details()
        self.call_after_refresh(self.paint)

    def _size_panes(self) -> None:
        """Set each pane's height from its content when all panes are shown."""
        panes = self._panes
        panes["now"].reserved_lines = (
            panes["now"].detail.line_count + 1 if self._wide else DETAIL_LINES
        )
        if not self._wide:
            for pane in panes.values():
                pane.styles.height = "1fr"
            return
        lines = self._base.query_one("#panes").size.height
        agents = min(len(self.picture.agents), AGENT_COLUMNS_MAX)
        alerts = panes["now"].full_height(lines, 3)
        left = [
            HeightDemand(min(alerts, lines // 3), alerts),
            HeightDemand(12, panes["endpoints"].full_height(lines, agents + 2)),
        ]
        members = panes["members"].full_height(lines)
        right = [
            HeightDemand(4, self._summary.line_count + 2),
            HeightDemand(min(members, lines // 2), members),
            HeightDemand(8, panes["changes"].full_height(lines, 6)),
        ]
        # Events get a fifth of the screen, and whatever the other panes leave unused.
        needed = max(sum(demand.full for demand in side) for side in (left, right))
        events = max(lines // 5, lines - needed)
        heights = [*allocate(lines - events, left), *allocate(lines - events, right), events]
        now, endpoints, *others = panes.values()
        for box, height in zip((now, endpoints, self._summary, *others), heights, strict=True):
            box.styles.height = height

    def _has_detail(self, pane: str) -> bool:
        if pane == "events":
            return False
        return pane != "endpoints" or self._wide or self._base.size.height >= ROOMY

    def _is_visible(self, pane: str) -> bool:
        return self._wide or pane == self.active

    def lay_out(self) -> None:
        """Recompute the columns of all panes and repaint, for example after the agents changed."""
        for pane in self._panes.values():
            pane.paint_frame()
            pane.rows.lay_out()
        self.paint()

    # ---------------------------------------------------------------------------------- painting

    @property
    def disconnection(self) -> header_content.Disconnection | None:
        """The details of the lost connection, or None while connected."""
        if not self.offline:
            return None
        age_s = self._clock() - self._heard_at if self.picture.known else None
        return header_content.Disconnection(self.offline, age_s)

    def paint(self) -> None:
        """Repaint everything visible that has changed."""
        if not self.is_running:
            return  # A timer or an event can arrive while the widgets are being removed.
        self._paint_due = False
        self._painted_at = self._clock()
        trouble = self.disconnection
        self._base.set_class(trouble is not None, "stale")
        if self.picture.known and trouble is None:
            self.rows.now_s = self.picture.now_s(self._clock() - self._heard_at)
        self._paint_bars(trouble)
        if not self.picture.known:
            return
        for marks in self.marks.values():
            marks.prune()
        changed, self._changed = self._changed, set()
        self._outdated |= {name for name in self._panes if changed & _DEPENDS[name]}
        for name, pane in self._panes.items():
            if name in self._outdated and not self._is_order_frozen(name):
                self._outdated.discard(name)
                pane.rows.show(self._keys_of(name))
            elif self._is_visible(name):
                pane.rows.repaint_changed()
            self._paint_subtitle(name)
        self._paint_details()
        if isinstance(screen := self.screen, FormScreen):
            screen.reevaluate()
            if changed or not self.picture.foretold:
                self._refresh_preview(screen)

    def _refresh_preview(self, screen: FormScreen) -> None:
        """Refresh the open form's preview after a state change.

        At most one request is in flight; a change that arrives meanwhile triggers another
        afterwards.
        """

        async def ask() -> None:
            while self._changed_since_asked:
                self._changed_since_asked = False
                await self.fetch_previews(screen.form)
                screen.reevaluate()
            self._asks = False

        self._changed_since_asked = True
        if not self._asks:
            self._asks = True
            background.start(self, ask)

    def _endpoint_exists(self, key: Hashable) -> bool:
        return isinstance(key, tuple) and self.picture.find(key) is not None

    def _is_held(self, key: Hashable) -> bool:
        change = self.picture.newest_changes.get(str(key))
        return change is not None and change["state"] == "held"

    def _is_order_frozen(self, pane: str) -> bool:
        """Return whether a pane must keep its row order, because the user is selecting or has a
        form open.
        """
        if pane != self.active:
            return False
        rows = self._panes[pane].rows
        if len(self.screen_stack) > 1:
            rows.freeze_order()
        return rows.is_order_frozen

    def _keys_of(self, pane: str) -> list[Hashable]:
        text = self._words.get(pane, "")
        words = row_filter_sort.parse_filter(text)
        frame, sort = self._panes[pane], self._sorts.get(pane, "")
        frame.rows.sorted_by = row_filter_sort.SORTS[pane][sort] if sort else ""
        if pane == "endpoints":
            return row_filter_sort.endpoint_keys(self.picture, words, sort, self.rows.folded)
        return row_filter_sort.KEYS[pane](self.picture, words, sort)

    def _paint_subtitle(self, pane: str) -> None:
        """Show the pane's sort order or filter, and its number of marks, in its bottom border."""
        text, marks = self._words.get(pane, ""), self.marks.get(pane)
        said = f"filter: {text}" if text else self._sorts.get(pane, "")
        if marks:
            said = f"{len(marks)} marked (esc unmarks){'; ' if said else ''}{said}"
        self._panes[pane].set_subtitle(said)

    def _paint_bars(self, trouble: header_content.Disconnection | None) -> None:
        width = self._base.size.width
        self._bars["header"].show_text(self._frame.header(width, trouble))
        self._bars["tabs"].show_text(self._frame.tabs(width, self.active))
        self._paint_keys()
        bar = self._bars["banner"]
        banner = None
        if self.picture.known or trouble is not None:
            banner = header_content.banner(self.rows, trouble)
        bar.set_class(banner is not None, "shown")
        for tone in ("bad", "held", "warn"):
            bar.set_class(banner is not None and banner[1] == tone, tone)
        if banner is not None:
            bar.show([[(banner[0], "")]])

    def _paint_keys(self) -> None:
        width = self._base.size.width
        raft = self.picture.known and self.picture.status["election"] == "raft"
        about = self._selected_alert()
        step = (
            REPAIR if self.offline else self.rows.action_label(about) if about is not None else ""
        )
        if self.read_only and step != REPAIR:
            step = ""
        marks = self.marks.get(self.active)
        keys = self._frame.key_bar(
            width,
            self.active,
            on=not self.offline,
            raft=raft,
            step=step,
            marked=len(marks) if marks else 0,
        )
        self._bars["keys"].show_text(keys)

    def _paint_details(self) -> None:
        for name, pane in self._panes.items():
            if pane.detail.display and self._is_visible(name):
                pane.detail.show(self._detail_of(name, pane.rows.key))
        if self._wide:
            self._summary.show_table(self._summary_lines())
        self._size_panes()
        self._panes["now"].fit()

    def _summary_lines(self) -> list[Line]:
        """Return the overview that a large terminal shows in a box of its own."""
        picture = self.picture
        detail = sanitize(headline(picture.status, picture.members).detail)
        status: list[Line] = []
        # Show the headline's explanation only if no alerts are listed, because the alerts already
        # explain the status.
        if detail and not self._panes["now"].rows.keys:
            status = [[(f"{'status':12}", "dim"), (detail, "")]]
        return [*status, *self._impact_lines(), *self._overview_lines()]

    def _overview_lines(self) -> list[Line]:
        return overview(self.picture, self.rows, is_stale=self.disconnection is not None)

    def _impact_lines(self) -> list[Line]:
        is_stale = self.disconnection is not None
        return client_impact_lines(self.picture, self.rows, is_stale=is_stale)

    def _page_of(self, pane: str, key: Any) -> list[Line]:
        """Return the full-page details of a row, which for a member include its hidden columns."""
        about = details.member_details(self.rows, key) if pane == "members" else []
        return [*about, *self._detail_of(pane, key)]

    def _detail_of(self, pane: str, key: Any) -> list[Line]:
        match pane:
            case "members":
                return details.cluster_summary(self.rows)
            case "now" if self._wide:
                return details.alert_details(self.rows, key, with_message=False) if key else []
            case "now":
                about = details.alert_details(self.rows, key) if key else []
                between: list[Line] = [[]] if about else []
                return [*self._impact_lines(), *about, *between, *self._overview_lines()]
            case _ if key is None:
                return []
            case "endpoints":
                votes = (
                    self._votes[1] if self._votes and self._votes[0] == key else details.NO_VOTES
                )
                return details.endpoint_details(self.rows, key, votes)
            case "changes":
                return details.change_details(self.rows, key)
            case _:
                return details.event_details(self.rows, key)
