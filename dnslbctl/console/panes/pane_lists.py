"""The row lists of the five panes: their filters, sort orders, marks and cursors."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Any

from dnslbctl.console.columns import pane_columns
from dnslbctl.console.panes import row_filter_sort
from dnslbctl.console.panes.multiselect import MarkedRows
from dnslbctl.console.rows import RowFormatter
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.pane import Pane
from dnslbctl.console.widgets.rowlist import RowList
from dnslbctl.state.viewmodel import RowKey

_PARTS_BY_PANE = {
    "now": {"status"},
    "endpoints": {"rows", "names"},
    "members": {"members"},
    "changes": {"changes"},
    "events": {"events"},
}
"""The parts of the view model that determine each pane's list of rows."""


def _is_endpoint(key: Hashable) -> bool:
    return isinstance(key, tuple)


class PaneManager:
    """The panes, the rows that each one lists, and which pane is active."""

    def __init__(self, fmt: RowFormatter, styler: TextStyler, clock: Callable[[], float]) -> None:
        self._fmt = fmt
        self._model = fmt.model
        self.active = row_filter_sort.PANES[0]
        """The name of the pane that has the focus."""
        self.marks = {
            "endpoints": MarkedRows(self._endpoint_exists),
            "changes": MarkedRows(self._is_held_change),
        }
        """The marked rows of each pane that supports multiple selection."""
        self._stale_panes: set[str] = set()
        """The panes whose row lists must be rebuilt."""
        self._sorts = {pane: next(iter(orders)) for pane, orders in row_filter_sort.SORTS.items()}
        self.filters_by_pane: dict[str, str] = {}
        self._alert_jumps_by_pane: dict[str, tuple[Hashable, tuple[str, str], str]] = {}
        """For each pane, the row that the user jumped to from an alert, with that alert's key and
        start time.
        """
        cell_builders_by_pane: dict[str, Callable[[Any], Any]] = {
            "now": self._fmt.alert_cells,
            "endpoints": self._fmt.endpoint,
            "members": self._fmt.member_cells,
            "changes": self._fmt.change_cells,
            "events": self._fmt.event_cells,
        }
        self.panes: dict[str, Pane] = {}
        for i, name in enumerate(row_filter_sort.PANES, 1):
            rows = RowList(
                cell_builders_by_pane[name],
                partial(pane_columns, name, self._fmt),
                styler,
                is_most_urgent=_is_endpoint if name == "endpoints" else None,
                marked_keys=self.marks[name].keys if name in self.marks else (),
                clock=clock,
                name=name,
            )
            rows.empty_text = "no alerts" if name == "now" else f"no {name}"
            title = f"{i} {name.capitalize()}"
            self.panes[name] = Pane(name, title, rows, styler, fits_rows=name == "now")

    @property
    def active_rows(self) -> RowList:
        return self.panes[self.active].rows

    def endpoints_of(self, name: str) -> Sequence[RowKey]:
        """Return the listed endpoints of a load balancer, or all of them if it is collapsed."""
        listed_keys = [key for key in self.panes["endpoints"].rows.keys if isinstance(key, tuple)]
        lb_keys = [key for key in listed_keys if key[0] == name]
        balancer = self._model.lbs.get(name)
        return lb_keys or ([] if balancer is None else balancer.ordered_keys)

    def _endpoint_exists(self, key: Hashable) -> bool:
        return isinstance(key, tuple) and self._model.find_endpoint(key) is not None

    def _is_held_change(self, key: Hashable) -> bool:
        change = self._model.newest_by_id.get(str(key))
        return change is not None and change["state"] == "held"

    def update(self, changed_parts: set[str], *, all_visible: bool, is_covered: bool) -> None:
        """Update the lists after the view model changed in `changed_parts`.

        The active pane keeps its row order while the user is selecting, or if `is_covered` by a
        form or page.
        """
        for marks in self.marks.values():
            marks.prune()
        self._stale_panes |= {name for name in self.panes if changed_parts & _PARTS_BY_PANE[name]}
        if is_covered and self.active in self._stale_panes:
            self.active_rows.freeze_order()
        for name, pane in self.panes.items():
            is_active = name == self.active
            if name in self._stale_panes and not (is_active and pane.rows.is_order_frozen):
                self._stale_panes.discard(name)
                pane.rows.show_rows(self._sorted_row_keys(name))
            elif all_visible or is_active:
                pane.rows.repaint_changed()
            self.paint_subtitle(name)

    def rebuild(self, pane: str) -> None:
        if self._model.has_data:
            self._stale_panes.discard(pane)
            self.panes[pane].rows.show_rows(self._sorted_row_keys(pane), by_user=True)
            self.paint_subtitle(pane)

    def _sorted_row_keys(self, pane: str) -> list[Hashable]:
        text = self.filters_by_pane.get(pane, "")
        terms = row_filter_sort.parse_filter(text)
        pane_widget = self.panes[pane]
        order = self._sorts.get(pane, "")
        pane_widget.rows.sort_column_title = row_filter_sort.SORTS[pane][order] if order else ""
        if pane == "endpoints":
            return row_filter_sort.endpoint_keys(self._model, terms, order, self._fmt.folded_lbs)
        return row_filter_sort.ROW_KEY_FUNCTIONS[pane](self._model, terms, order)

    def paint_subtitle(self, pane: str) -> None:
        """Show the pane's sort order or filter, and its number of marks, in its bottom border."""
        text = self.filters_by_pane.get(pane, "")
        marks = self.marks.get(pane)
        subtitle = f"filter: {text}" if text else self._sorts.get(pane, "")
        if marks:
            subtitle = f"{len(marks)} marked (esc unmarks){'; ' if subtitle else ''}{subtitle}"
        self.panes[pane].set_subtitle(subtitle)

    def set_filter(self, text: str) -> None:
        self.filters_by_pane[self.active] = text.strip()
        self.rebuild(self.active)

    def action_sort(self) -> None:
        """Switch the active pane to its next sort order."""
        if sort_orders := [*row_filter_sort.SORTS.get(self.active, ())]:
            index = sort_orders.index(self._sorts[self.active])
            self._sorts[self.active] = sort_orders[(index + 1) % len(sort_orders)]
            self.rebuild(self.active)

    def sort_by(self, pane: str, heading: str) -> None:
        for sort_order, column in row_filter_sort.SORTS.get(pane, {}).items():
            if column == heading:
                self._sorts[pane] = sort_order
                self.rebuild(pane)

    def action_fold(self, should_fold: bool) -> None:
        key = self.active_rows.key
        if self.active != "endpoints" or key is None:
            return
        name = key[0] if isinstance(key, tuple) else str(key)
        (self._fmt.folded_lbs.add if should_fold else self._fmt.folded_lbs.discard)(name)
        self.active_rows.select(name)
        self.rebuild("endpoints")

    def select_for_alert(self, pane: str, row_key: Hashable, alert_key: tuple[str, str]) -> None:
        """Select a row in a pane, and remember which alert led there."""
        alert = self._fmt.find_alert(alert_key)
        if self.panes[pane].rows.select(row_key) and alert is not None:
            self._alert_jumps_by_pane[pane] = (row_key, alert_key, alert["since"])

    def reset_cursor_if_resolved(self, pane: str) -> None:
        """Move the cursor to the most urgent row if the alert that the user jumped from has
        resolved.

        This is called only when the user enters the pane. Moving the cursor in the active pane
        could make the next key act on the wrong row.
        """
        row_key, alert_key, alert_since = self._alert_jumps_by_pane.pop(pane, (None, ("", ""), ""))
        rows = self.panes[pane].rows
        if row_key is None or rows.key != row_key:
            return
        alert = self._fmt.find_alert(alert_key)
        if alert is None or alert["since"] != alert_since:
            rows.action_edge(to_end=False)
        else:
            self._alert_jumps_by_pane[pane] = (row_key, alert_key, alert_since)
