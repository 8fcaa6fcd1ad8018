"""Lays out the five panes and the bars around them, and repaints what changed.

The cost of a repaint depends on the visible changes, not on the number of endpoints.
"""

import asyncio
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any

from textual.app import ComposeResult
from textual.containers import Horizontal, Vertical
from textual.widgets import Input, Label

from dnslbctl.console import background
from dnslbctl.console.feed import StateFeed
from dnslbctl.console.panes import details, header_content
from dnslbctl.console.panes.header_text import BarRenderer
from dnslbctl.console.panes.pane_heights import HeightDemand, allocate_heights
from dnslbctl.console.panes.pane_lists import PaneManager
from dnslbctl.console.panes.selection import SelectionResolver
from dnslbctl.console.rows import (
    NEXT_VIEW,
    REVIEW_LABEL,
    TROUBLESHOOT_LABEL,
    EndpointsView,
    RowFormatter,
)
from dnslbctl.console.screens.base import BaseScreen
from dnslbctl.console.tables.endpoints import AGENT_COLUMNS_MAX
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.pane import DETAIL_LINES
from dnslbctl.console.widgets.styled_text import StyledText
from dnslbctl.console.widgets.text_input import TextInput
from dnslbctl.render.headline import headline
from dnslbctl.render.overview import (
    client_impact_lines,
    drained_servers_lines,
    overview,
    planned_work_lines,
    shared_servers_lines,
)
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.text.output import Line, sanitize

WIDE_COLUMNS = 130
TALL_LINES = 36
ROOMY_LINES = 30
"""Terminal size thresholds.

Showing all panes needs `WIDE_COLUMNS` and `TALL_LINES`; endpoint details need `ROOMY_LINES`.
"""
PANES_BY_CONTAINER = {
    "left": ("now", "endpoints"),
    "right": ("members", "changes"),
    "sides": ("now", "endpoints", "members", "changes"),
}
"""The panes inside each layout container, by the container's id."""


class PaneLayout:
    """The console's main screen: the arrangement of the panes, their details, and the bars."""

    def __init__(
        self,
        feed: StateFeed,
        lists: PaneManager,
        formatter: RowFormatter,
        styler: TextStyler,
        repaint: Callable[[], None],
        *,
        read_only: bool,
    ) -> None:
        self.screen = BaseScreen(id="_default")
        self._feed = feed
        self._model = feed.model
        self._lists = lists
        self._selection = SelectionResolver(lists, formatter)
        self._formatter = formatter
        self._repaint = repaint
        self._read_only = read_only
        self._bar_renderer = BarRenderer(formatter, styler, read_only=read_only)
        self._is_zoomed = self._is_wide = False
        self._arrangement: tuple[bool, str, bool, str] | None = None
        self._votes_by_row: dict[RowKey, details.VotesByAgent] = {}
        """The detailed votes on the endpoint for which they were last fetched."""
        bar_names = ("header", "tabs", "banner", "keys")
        self._bars = {name: StyledText(styler, name=name, classes="bar") for name in bar_names}
        self._summary = StyledText(styler, name="summary")
        self._summary.border_title = "Summary"

    # --------------------------------------------------------------------------------------- layout

    def compose(self) -> ComposeResult:
        yield self._bars["header"]
        yield self._bars["tabs"]
        yield self._bars["banner"]
        with Vertical(id="panes"):
            with Horizontal(id="sides"):
                with Vertical(id="left"):
                    yield self._lists.panes["now"]
                    yield self._lists.panes["endpoints"]
                with Vertical(id="right"):
                    yield self._summary
                    yield self._lists.panes["members"]
                    yield self._lists.panes["changes"]
            yield self._lists.panes["events"]
        with Horizontal(id="filter"):
            yield Label(" / ")
            hint = "words that must all match; enter applies, esc clears"
            yield TextInput(placeholder=hint, compact=True, id="words")
        yield self._bars["keys"]

    def arrange(self) -> None:
        """Show either all panes or only the active one, depending on terminal size and zoom."""
        size = self.screen.size
        is_wide = size.width >= WIDE_COLUMNS and size.height >= TALL_LINES and not self._is_zoomed
        self._is_wide = is_wide
        # Restyling the whole screen is slow, so do it only when the arrangement changes.
        visible_pane = "" if is_wide else self._lists.active
        view = self._formatter.view
        arrangement = (is_wide, visible_pane, size.height >= ROOMY_LINES, view)
        if arrangement == self._arrangement:
            self._repaint()
            return
        self._arrangement = arrangement
        self.screen.set_class(is_wide, "wide")
        for name, pane in self._lists.panes.items():
            pane.set_class(name == self._lists.active, "active")
            pane.detail.display = self._has_detail(name)
        for container, panes in PANES_BY_CONTAINER.items():
            self.screen.query_one(f"#{container}").set_class(self._lists.active in panes, "active")
        self._lists.panes["now"].rows.wraps_text = is_wide
        self._lists.panes["events"].rows.wraps_text = True
        self._size_panes()
        if self._model.has_data:
            # Repaint now, or a pane that becomes visible would briefly show outdated details.
            self.paint_details()
        self.screen.app.call_after_refresh(self._repaint)

    def _size_panes(self) -> None:
        """Set each pane's height from its content when all panes are shown."""
        panes_by_name = self._lists.panes
        now_pane = panes_by_name["now"]
        now_pane.reserved_lines = now_pane.detail.line_count + 1 if self._is_wide else DETAIL_LINES
        if not self._is_wide:
            for pane in panes_by_name.values():
                pane.styles.height = "1fr"
            return
        total_height = self.screen.query_one("#panes").size.height
        agent_count = min(len(self._model.agents), AGENT_COLUMNS_MAX)
        alerts_height = now_pane.full_height(total_height, 3)
        left_demands = [
            HeightDemand(min(alerts_height, total_height // 3), alerts_height),
            HeightDemand(12, panes_by_name["endpoints"].full_height(total_height, agent_count + 2)),
        ]
        members_height = panes_by_name["members"].full_height(total_height)
        right_demands = [
            HeightDemand(4, self._summary.line_count + 2),
            HeightDemand(min(members_height, total_height // 2), members_height),
            HeightDemand(8, panes_by_name["changes"].full_height(total_height, 6)),
        ]
        # Events get a fifth of the screen, and whatever the other panes leave unused.
        sides = (left_demands, right_demands)
        needed_lines = max(sum(demand.full_height for demand in side) for side in sides)
        events_height = max(total_height // 5, total_height - needed_lines)
        heights = [
            *allocate_heights(total_height - events_height, left_demands),
            *allocate_heights(total_height - events_height, right_demands),
            events_height,
        ]
        now, endpoints, *other_panes = panes_by_name.values()
        for box, height in zip((now, endpoints, self._summary, *other_panes), heights, strict=True):
            box.styles.height = height

    def _has_detail(self, pane: str) -> bool:
        if pane == "events":
            return False
        if pane != "endpoints" or self._formatter.view != "endpoints":
            return True
        return self._is_wide or self.screen.size.height >= ROOMY_LINES

    def _is_visible(self, pane: str) -> bool:
        return self._is_wide or pane == self._lists.active

    def lay_out_columns(self) -> None:
        """Recompute the columns of all panes and repaint, for example after the agents changed."""
        has_switched = self._lists.choose_first_view()
        for pane in self._lists.panes.values():
            pane.paint_frame()
            pane.rows.lay_out_columns()
        if has_switched:
            self.arrange()
        self._repaint()

    def action_view(self) -> None:
        """Cycle through servers, names and endpoints, and show the Endpoints pane."""
        if self._model.has_data:
            self._lists.switch_view(NEXT_VIEW[self._formatter.view])
            self.action_pane("endpoints")

    def show_row(self, view: EndpointsView, key: Hashable) -> None:
        """Show the Endpoints pane without a filter or marks, and select a row of `view`."""
        self._lists.filters_by_pane.pop("endpoints", None)
        self._lists.switch_view(view)
        self.action_pane("endpoints")
        self._lists.active_rows.select(key)

    def action_pane(self, name: str) -> None:
        self._lists.active = name
        self._lists.reset_cursor_if_resolved(name)
        self.arrange()
        self.screen.set_focus(self._lists.panes[name].rows)

    def action_zoom(self) -> None:
        self._is_zoomed = not self._is_zoomed
        self.arrange()

    # --------------------------------------------------------------------------------------- filter

    def action_filter(self) -> None:
        self._show_filter(True)
        filter_input = self.screen.query_one("#words", Input)
        filter_input.value = self._lists.filters_by_pane.get(self._lists.active, "")
        self.screen.set_focus(filter_input)

    def _show_filter(self, is_shown: bool) -> None:
        """Show or hide the filter input. It replaces the key bar, so no pane changes size."""
        self.screen.query_one("#filter").set_class(is_shown, "shown")
        self._bars["keys"].display = not is_shown

    async def action_keep_filter(self) -> None:
        """Apply the filter and close its input, after waiting for keys that are still queued."""
        filter_input = self.screen.query_one("#words", Input)
        input_processed = asyncio.Event()
        filter_input.call_later(input_processed.set)
        await input_processed.wait()
        self._lists.set_filter(filter_input.value)
        self._show_filter(False)
        self.screen.set_focus(self._lists.active_rows)

    def action_leave(self) -> None:
        """Clear the active pane's filter or, if it has none, its marks (the escape key)."""
        self._show_filter(False)
        if self._lists.filters_by_pane.pop(self._lists.active, ""):
            self._lists.rebuild(self._lists.active)
        elif marks := self._lists.marks.get(self._lists.active):
            marks.unmark([*marks.keys])
            self.show_marks()
        self.screen.set_focus(self._lists.active_rows)

    # ------------------------------------------------------------------------------------- painting

    def paint(self, changed_parts: set[str], *, is_covered: bool) -> None:
        """Repaint what depends on the `changed_parts` of the view model, or on the time."""
        disconnection = self._feed.disconnection
        self.screen.set_class(disconnection is not None, "stale")
        if self._model.has_data and disconnection is None:
            self._formatter.now_s = self._feed.now_s()
        self._paint_bars(disconnection)
        if self._model.has_data:
            self._lists.update(changed_parts, all_visible=self._is_wide, is_covered=is_covered)
            self.paint_details()

    def show_marks(self) -> None:
        self._lists.active_rows.repaint_changed()
        self._lists.paint_subtitle(self._lists.active)
        self.paint_key_bar()

    def _paint_bars(self, disconnection: header_content.Disconnection | None) -> None:
        width = self.screen.size.width
        self._bars["header"].show_text(self._bar_renderer.render_header(width, disconnection))
        self._bars["tabs"].show_text(self._bar_renderer.render_tab_bar(width, self._lists.active))
        self.paint_key_bar()
        bar = self._bars["banner"]
        banner = None
        if self._model.has_data or disconnection is not None:
            banner = header_content.build_banner(self._formatter, disconnection)
        bar.set_class(banner is not None, "shown")
        for tone in ("bad", "held", "warn"):
            bar.set_class(banner is not None and banner[1] == tone, tone)
        if banner is not None:
            bar.show([[(banner[0], "")]])

    def paint_key_bar(self) -> None:
        width = self.screen.size.width
        uses_raft = self._model.has_data and self._model.status["election"] == "raft"
        alert = self._selection.alert()
        if self._feed.offline:
            action = TROUBLESHOOT_LABEL
        elif alert is not None:
            action = self._formatter.action_label(alert)
        else:
            is_server = self._lists.active == "endpoints" and self._formatter.view == "servers"
            action = REVIEW_LABEL if is_server and self._selection.held_changes() else ""
        if self._read_only and action != TROUBLESHOOT_LABEL:
            action = ""
        marked_count = len(self._lists.marks.get(self._lists.active, ()))
        key_bar_text = self._bar_renderer.key_bar(
            width,
            self._lists.active,
            is_online=not self._feed.offline,
            uses_raft=uses_raft,
            step=action,
            marked=marked_count,
        )
        self._bars["keys"].show_text(key_bar_text)

    def paint_details(self) -> None:
        for name, pane in self._lists.panes.items():
            if pane.detail.display and self._is_visible(name):
                pane.detail.show(self._detail_lines(name, pane.rows.key))
        if self._is_wide:
            self._summary.show_table(self._summary_lines())
        self._size_panes()
        self._lists.panes["now"].fit_list_height()

    def refresh_votes(self) -> None:
        """Fetch the agents' detailed votes on the selected endpoint, if its details are visible."""
        pane = self._lists.panes["endpoints"]
        key = pane.rows.key
        is_visible = pane.detail.display and self._is_visible("endpoints")
        if is_visible and isinstance(key, tuple) and not self._feed.offline:
            background.spawn(self.screen.app, partial(self._show_votes, key), "votes")

    async def _show_votes(self, key: RowKey) -> None:
        votes_by_agent = await self._feed.fetch_votes(key)
        if votes_by_agent is not None and self._lists.panes["endpoints"].rows.key == key:
            self._votes_by_row = {key: votes_by_agent}
            self.paint_details()

    def _summary_lines(self) -> list[Line]:
        """Return the overview that a large terminal shows in a box of its own."""
        model = self._model
        detail = sanitize(headline(model.status, model.members).detail)
        status_lines: list[Line] = []
        # Show the headline's explanation only if no alerts are listed, because the alerts already
        # explain the status.
        if detail and not self._lists.panes["now"].rows.keys:
            status_lines = [[(f"{'status':12}", "dim"), (detail, "")]]
        return [*status_lines, *self._impact_lines(), *self._overview_lines()]

    def _overview_lines(self) -> list[Line]:
        """Return the lines that follow the selected alert, whose next step must stay visible."""
        lines = overview(self._model, self._formatter, is_stale=bool(self._feed.offline))
        return [*planned_work_lines(self._model), *lines]

    def _impact_lines(self) -> list[Line]:
        is_stale = bool(self._feed.offline)
        impact_lines = client_impact_lines(self._model, self._formatter, is_stale=is_stale)
        drained_lines = drained_servers_lines(self._model, self._formatter)
        server_lines = shared_servers_lines(self._model)
        return [*impact_lines, *server_lines, *drained_lines]

    def detail_page_lines(self, pane: str, key: Any) -> list[Line]:
        """Return the full-page details of a row, which for a member include its hidden columns."""
        member_lines = details.member_details(self._formatter, key) if pane == "members" else []
        return [*member_lines, *self._detail_lines(pane, key)]

    def _detail_lines(self, pane: str, key: Any) -> list[Line]:
        match pane:
            case "members":
                return details.cluster_summary(self._formatter)
            case "now" if self._is_wide:
                return (
                    details.alert_details(self._formatter, key, with_message=False) if key else []
                )
            case "now":
                alert_lines = details.alert_details(self._formatter, key) if key else []
                separator: list[Line] = [[]] if alert_lines else []
                return [*self._impact_lines(), *alert_lines, *separator, *self._overview_lines()]
            case _ if key is None:
                return []
            case "endpoints":
                votes_by_agent = self._votes_by_row.get(key, details.NO_VOTES)
                return details.endpoint_details(self._formatter, key, votes_by_agent)
            case "changes":
                return details.change_details(self._formatter, key)
            case _:
                return details.event_details(self._formatter, key)
