"""The row lists of the five panes: their filters, sort orders, marks and cursors."""

from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Any

from dnslb.api.server_names import (
    server_of,
)
from dnslbctl.console.folded_rows import FoldedRows
from dnslbctl.console.panes import row_filter_sort
from dnslbctl.console.panes.multiselect import MarkedRows
from dnslbctl.console.rows import EndpointsView, RowFormatter
from dnslbctl.console.steered_rows import SteeredKey
from dnslbctl.console.tables.alerts import AlertTable
from dnslbctl.console.tables.changes import ChangeTable
from dnslbctl.console.tables.endpoints import EndpointTable
from dnslbctl.console.tables.events import EventTable
from dnslbctl.console.tables.members import MemberTable
from dnslbctl.console.tables.table import Table
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.pane import Pane
from dnslbctl.console.widgets.rowlist import RowList
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.state.folding import fold_changes, fold_events
from dnslbctl.state.server_index import ServerKey

_PARTS_BY_PANE = {
    "now": {"status"},
    "endpoints": {"rows", "names"},
    "members": {"members"},
    "changes": {"changes"},
    "events": {"events"},
}
"""The parts of the view model that determine each pane's list of rows."""


def _is_endpoint(key: Hashable) -> bool:
    return isinstance(key, tuple | ServerKey)


class PaneManager:
    """The panes, the rows that each one lists, and which pane is active."""

    def __init__(self, fmt: RowFormatter, styler: TextStyler, clock: Callable[[], float]) -> None:
        self._fmt = fmt
        self._model = fmt.model
        self.active = row_filter_sort.PANES[0]
        """The name of the pane that has the focus."""
        self.marks = {
            "endpoints": MarkedRows(self._is_listed_endpoint, self._item_keys),
            "changes": MarkedRows(self._is_held_change, fmt.change_folds.item_keys),
        }
        """The marked rows of each pane that supports multiple selection."""
        self._folds: dict[str, FoldedRows[Any]] = {
            "changes": fmt.change_folds,
            "events": fmt.event_folds,
        }
        self._has_chosen_view = False
        self._stale_panes: set[str] = set()
        """The panes whose row lists must be rebuilt."""
        self._sorts = {pane: next(iter(orders)) for pane, orders in row_filter_sort.SORTS.items()}
        self.filters_by_pane: dict[str, str] = {}
        self._alert_jumps_by_pane: dict[str, tuple[Hashable, tuple[str, str], str]] = {}
        """For each pane, the row that the user jumped to from an alert, with that alert's key and
        start time.
        """
        tables: dict[str, Table[Any]] = {
            "now": AlertTable(fmt),
            "endpoints": EndpointTable(fmt),
            "members": MemberTable(fmt),
            "changes": ChangeTable(fmt),
            "events": EventTable(fmt),
        }
        self.panes: dict[str, Pane] = {}
        for i, name in enumerate(row_filter_sort.PANES, 1):
            rows = RowList(
                tables[name].cells,
                tables[name].lay_out,
                styler,
                is_most_urgent=_is_endpoint if name == "endpoints" else None,
                marked_keys=self.marks.get(name, ()),
                on_move=partial(self._extend_range, name),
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
        return lb_keys or ([] if balancer is None else balancer.listed_keys(balancer.ordered_keys))

    def _item_keys(self, key: Hashable) -> Sequence[Hashable]:
        """Return what marking a row marks. In the list of names, a row stands for its endpoints."""
        balancer = self._model.lbs.get(key) if isinstance(key, str) else None
        if self._fmt.view == "names" and balancer is not None and balancer.rows:
            return balancer.listed_keys(balancer.ordered_keys)
        return (key,)

    def _is_listed_endpoint(self, key: Hashable) -> bool:
        if isinstance(key, ServerKey):
            return self._model.servers.find(key.server) is not None
        if not isinstance(key, tuple) or self._model.find_endpoint(key) is None:
            return False
        return self._model.lbs[key[0]].listed_key(key) == key

    def _is_held_change(self, key: Hashable) -> bool:
        change = self._model.newest_by_id.get(str(key))
        return change is not None and change["state"] == "held"

    def _extend_range(self, pane: str) -> None:
        if (marks := self.marks.get(pane)) is not None and marks.is_range_open:
            rows = self.panes[pane].rows
            marks.extend_range(rows.keys, rows.key)
            self.paint_subtitle(pane)

    def close_ranges(self) -> None:
        """Stop extending the marks with the cursor."""
        for pane, marks in self.marks.items():
            if marks.is_range_open:
                marks.close_range()
                self.paint_subtitle(pane)

    def choose_first_view(self) -> bool:
        """Start with the servers if they are the main view, and return whether that happened now.

        Later updates never switch the view.
        """
        if self._has_chosen_view or not self._model.lbs:
            return False
        self._has_chosen_view = True
        if self._model.servers.are_main_view:
            self._fmt.view = "servers"
        return self._fmt.view == "servers"

    def switch_view(self, view: EndpointsView) -> None:
        """Switch the Endpoints pane to a view, and drop its marks."""
        self._has_chosen_view = True
        self._fmt.view = view
        marks = self.marks["endpoints"]
        marks.unmark([*marks.keys])
        rows = self.panes["endpoints"].rows
        rows.show_rows((), by_user=True)  # The old rows do not fit the new columns.
        rows.lay_out_columns()
        self.rebuild("endpoints")
        rows.action_edge(to_end=False)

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
            if name in self._stale_panes and not (is_active and self._keeps_rows(name)):
                self._stale_panes.discard(name)
                pane.rows.show_rows(self._sorted_row_keys(name))
            elif all_visible or is_active:
                pane.rows.repaint_changed()
            self.paint_subtitle(name)

    def _keeps_rows(self, pane: str) -> bool:
        """Return whether a pane must keep its rows for now.

        A change of membership shows at once, because the operator looks for it after the command.
        """
        rows = self.panes[pane].rows
        if pane == "members" and set(self._sorted_row_keys(pane)) != set(rows.keys):
            return False
        return rows.is_order_frozen

    def rebuild(self, pane: str) -> None:
        if self._model.has_data:
            self._stale_panes.discard(pane)
            self.panes[pane].rows.show_rows(self._sorted_row_keys(pane), by_user=True)
            self.paint_subtitle(pane)

    def _sorted_row_keys(self, pane: str) -> list[Hashable]:
        text = self.filters_by_pane.get(pane, "")
        terms = row_filter_sort.parse_filter(text)
        order = self._sorts.get(pane, "")
        self.panes[pane].rows.sort_column_title = self._sort_columns(pane).get(order, "")
        model = self._model
        match pane:
            case "now":
                return row_filter_sort.alert_keys(model, terms)
            case "endpoints" if self._fmt.view == "names":
                return row_filter_sort.name_keys(model, terms, order)
            case "endpoints" if self._fmt.view == "servers":
                return row_filter_sort.server_keys(model, terms, order)
            case "endpoints":
                return row_filter_sort.endpoint_keys(model, terms, order, self._fmt.folded_lbs)
            case "members":
                return row_filter_sort.member_keys(model, terms, order)
            case "changes":
                changes = row_filter_sort.matching_changes(model, terms, order)
                folds = fold_changes(changes, self._model.servers.server_by_address)
                return self._fmt.change_folds.list_keys(folds)
            case _:
                events = row_filter_sort.matching_events(model, terms)
                is_cut = model.events and model.events[0]["seq"] > 1
                cut_at = model.events[0].get("at") if is_cut else None
                return self._fmt.event_folds.list_keys(fold_events(events, cut_at))

    def _sort_columns(self, pane: str) -> dict[str, str]:
        return row_filter_sort.SORTS.get(self._fmt.view if pane == "endpoints" else pane, {})

    def paint_subtitle(self, pane: str) -> None:
        """Show the pane's sort order or filter, and its number of marks, in its bottom border."""
        text = self.filters_by_pane.get(pane, "")
        marks = self.marks.get(pane)
        subtitle = f"filter: {text}" if text else self._sorts.get(pane, "")
        if marks:
            hint = "move to extend, v ends" if marks.is_range_open else "esc unmarks"
            subtitle = f"{len(marks)} marked ({hint}){'; ' if subtitle else ''}{subtitle}"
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
        for sort_order, column in self._sort_columns(pane).items():
            if column == heading:
                self._sorts[pane] = sort_order
                self.rebuild(pane)

    def action_fold(self, should_fold: bool) -> None:
        key = self.active_rows.key
        if (folds := self._folds.get(self.active)) is not None:
            self.active_rows.select(folds.set_expanded(key, not should_fold))
            self.rebuild(self.active)
            return
        has_headings = self.active == "endpoints" and self._fmt.view == "endpoints"
        if not has_headings or key is None or isinstance(key, SteeredKey):
            return
        name = key[0] if isinstance(key, tuple) else str(key)
        (self._fmt.folded_lbs.add if should_fold else self._fmt.folded_lbs.discard)(name)
        self.active_rows.select(name)
        self.rebuild("endpoints")

    def toggle_fold(self) -> None:
        """Expand the selected load balancer or folded row, or collapse it if it is expanded."""
        key = self.active_rows.key
        folds = self._folds.get(self.active)
        self.action_fold(
            key not in self._fmt.folded_lbs if folds is None else folds.is_expanded(key)
        )

    def select_for_alert(self, pane: str, row_key: Hashable, alert_key: tuple[str, str]) -> None:
        """Select a row in a pane, and remember which alert led there."""
        alert = self._fmt.find_alert(alert_key)
        if pane in self._folds and row_key not in self.panes[pane].rows.keys:
            row_key = self._folds[pane].fold_containing(row_key)
        elif isinstance(row_key, tuple):
            row_key = self._row_of_endpoint(row_key)
        if self.panes[pane].rows.select(row_key) and alert is not None:
            self._alert_jumps_by_pane[pane] = (row_key, alert_key, alert["since"])

    def _row_of_endpoint(self, key: RowKey) -> Hashable:
        """Return the key of the row that shows an endpoint in the current view."""
        if (row := self._model.find_endpoint(key)) is None:
            return None
        if self._fmt.view == "servers":
            return ServerKey(server_of(row.address, self._model.servers.server_by_address))
        return key[0] if self._fmt.view == "names" else self._model.lbs[key[0]].listed_key(key)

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
