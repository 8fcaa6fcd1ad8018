"""A table widget that draws only its visible rows, and keeps the cursor on a row when rows move.

Rows are re-sorted while the operator watches, which must never cause a command to hit the wrong
endpoint. Textual's DataTable needs over 20% of a core to keep 10,000 rows current; this widget
repaints only the lines that changed.
"""

import math
from collections.abc import Callable, Container, Hashable, Sequence
from functools import lru_cache
from typing import Any, ClassVar

from rich.cells import cell_len, set_cell_size
from rich.console import Console
from rich.segment import Segment
from rich.style import Style
from rich.text import Text
from textual import events
from textual.binding import Binding, BindingType
from textual.geometry import Region, Size
from textual.message import Message
from textual.strip import Strip
from textual.widget import Widget

from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.column_layout import ColumnLayout
from dnslbctl.text.output import Span

WHEEL_SCROLL_ROWS = 3
ABBREVIATED_NAME_LENGTH_MIN = 40
"""The length to which a long name in a sentence may be abbreviated; most addresses are shorter."""
ORDER_FREEZE_S = 3.0
"""Seconds for which the list keeps its order after the user moves the cursor."""
ROW_SHIFT_GUARD_S = 1.5
"""For this many seconds after an update moves another row under the cursor, a key press is assumed
to be meant for the previous row.
"""
_MEASURING_CONSOLE = Console()
"""The console that Rich requires for wrapping; nothing is printed to it."""


@lru_cache(maxsize=512)
def _wrap(text: str, width: int) -> tuple[str, ...]:
    """Break text into lines of at most `width` cells, at spaces where possible."""
    if cell_len(text) <= width:
        return (text,)
    return tuple(line.plain.rstrip() for line in Text(text).wrap(_MEASURING_CONSOLE, width))


class CursorMoved(Message):
    """Posted when the selected row or the list's size changes, since the details depend on both.

    `key` is None if the list is empty.
    """

    def __init__(self, row_list: RowList, key: Hashable | None) -> None:
        super().__init__()
        self.row_list = row_list
        self.key = key


class RowOpened(CursorMoved):
    """Posted when the user opens a row with enter or a double click."""


class HeadingClicked(Message):
    """Posted when the user clicks a column heading."""

    def __init__(self, row_list: RowList, column_title: str) -> None:
        super().__init__()
        self.row_list = row_list
        self.column_title = column_title


class RowList(Widget, can_focus=True):
    """A scrollable table whose rows are identified by keys and formatted on demand.

    The cursor starts on the most urgent row and follows whichever row is first. Once the user moves
    it, it stays on its key instead, until `g` resets it.

    `get_row_cells` returns a row's cells, and `get_columns` the columns for a width.
    `is_most_urgent` is false for headings, which the initial cursor skips. `marked_keys` holds the
    marked keys, and `clock` returns monotonic seconds. `on_move` is called when the user moves the
    cursor, before the next key is handled.
    """

    # These bindings have priority, so that the cursor moves before a following command key is
    # handled (see `app._ordered_binding`).
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("up,k", "move(-1)", priority=True),
        Binding("down,j", "move(1)", priority=True),
        Binding("pageup,ctrl+b", "page(-1)", priority=True),
        Binding("pagedown,ctrl+f", "page(1)", priority=True),
        Binding("home,g", "edge(False)", priority=True),
        Binding("end,G", "edge(True)", priority=True),
        Binding("enter", "pick", priority=True),
    ]

    def __init__(
        self,
        get_row_cells: Callable[[Any], Sequence[Span]],
        get_columns: Callable[[int], Sequence[ColumnLayout]],
        styler: TextStyler,
        *,
        is_most_urgent: Callable[[Hashable], bool] | None = None,
        marked_keys: Container[Hashable] = (),
        on_move: Callable[[], None] | None = None,
        clock: Callable[[], float],
        name: str | None = None,
    ) -> None:
        super().__init__(id=name)
        self.columns: Sequence[ColumnLayout] = ()
        self.keys: Sequence[Hashable] = ()
        self.key: Hashable | None = None
        # The text shown when there are no rows.
        self.empty_text = ""
        self.sort_column_title = ""
        """The title of the column that has the sort indicator."""
        self.wraps_text = False
        """Whether a long sentence continues on further lines instead of being cut."""
        self._line_map: list[tuple[int, int]] = []
        """For each visible line below the heading: the index of its row, and its line number within
        that row.
        """
        self.get_row_cells = get_row_cells
        self._get_columns = get_columns
        self._styler = styler
        self._is_most_urgent = is_most_urgent
        self._marked_keys = marked_keys
        self._on_move = on_move
        self._clock = clock
        self._last_input_at = self._row_shifted_at = -math.inf
        self._has_cursor_moved = False
        self._scroll_thumb = "┃" if styler.unicode else "#"
        self._ellipsis = "…" if styler.unicode else "~"
        self._row_mark = "●" if styler.unicode else "*"
        self._sort_mark = "▾" if styler.unicode else "*"
        self._index = 0
        self._top_index = 0
        # The index and width of each visible column.
        self._column_layout: list[tuple[int, int]] = []
        self._last_size = Size(0, 0)
        """The widget's size, or its last size while it is hidden."""
        # The content last drawn on each line.
        self._drawn_lines_by_y: dict[int, object] = {}
        self._base_style: Style | None = None
        """The cached `rich_style`, which takes longer to compute than a line takes to draw."""

    # ----------------------------------------------------------------------------------- content

    def show_rows(self, keys: Sequence[Hashable], *, by_user: bool = False) -> None:
        """Replace the list with these unique keys.

        A cursor that the user moved stays on its key, or on its position if the key is gone.
        `by_user` means that the user requested the new list, so a cursor jump is expected.
        """
        previous_key = self.key
        self.keys = keys
        if not self._has_cursor_moved or previous_key is None:
            self._index = self._most_urgent_index
            self._top_index = 0
        elif not (self._index < len(keys) and keys[self._index] == previous_key):
            try:
                self._index = keys.index(previous_key)
            except ValueError:
                self._index = min(self._index, max(len(keys) - 1, 0))
        self.key = keys[self._index] if keys else None
        self._scroll_to_cursor()
        self.repaint_changed()
        if self.key != previous_key:
            if previous_key is not None and not by_user:
                self._row_shifted_at = self._clock()
            self.post_message(CursorMoved(self, self.key))

    def freeze_order(self) -> None:
        """Record user activity, which freezes the row order for `ORDER_FREEZE_S` seconds."""
        self._last_input_at = self._clock()

    @property
    def is_order_frozen(self) -> bool:
        return self._clock() - self._last_input_at < ORDER_FREEZE_S

    def consume_row_shift(self) -> bool:
        """Return whether an update moved another row under the cursor too recently for the user to
        have noticed. Each such jump is reported only once.
        """
        is_recent = self._clock() - self._row_shifted_at < ROW_SHIFT_GUARD_S
        self._row_shifted_at = -math.inf
        return is_recent

    @property
    def _most_urgent_index(self) -> int:
        """The index of the most urgent row: the first, or the second if the first is a heading."""
        is_urgent = self._is_most_urgent
        return int(is_urgent is not None and [*map(is_urgent, self.keys[:2])] == [False, True])

    def select(self, key: Hashable) -> bool:
        """Move the cursor to the row with this key, and return whether it exists."""
        if key not in self.keys:
            return False
        self._move_cursor_to(self.keys.index(key))
        return True

    def repaint_changed(self) -> None:
        """Repaint the visible lines whose content changed."""
        self._base_style = None
        if self.size and self.size != self._last_size:
            # Handle the resize here, because Textual does not always send a resize event when a
            # hidden widget is shown again.
            self.on_resize()
            return
        self._rebuild_line_map()
        for y in range(self._last_size.height):
            if self._drawn_lines_by_y.get(y) != self._line_content(y):
                self._repaint_line(y)

    def _repaint_line(self, y: int) -> None:
        self.refresh(Region(0, y, self._last_size.width, 1))

    def lay_out_columns(self) -> None:
        """Recompute the visible columns and their widths."""
        self.columns = self._get_columns(self._last_size.width)
        width = self._last_size.width - 3
        visible_columns = list(enumerate(self.columns))

        def needed_width() -> int:
            return sum((column.width or column.min_width) + 2 for _, column in visible_columns)

        while needed_width() > width and any(column.drop_rank for _, column in visible_columns):
            visible_columns.remove(max(visible_columns, key=lambda pair: pair[1].drop_rank))
        slack = max(width - needed_width(), 0)
        total_weight = sum(column.weight for _, column in visible_columns if not column.width)
        self._column_layout = []
        remaining_width = width
        for i, column in visible_columns:
            cell_width = column.width or column.min_width + slack * column.weight // total_weight
            # Narrow a column at the pane's edge, so that its cells are cut with a mark.
            if remaining_width > 0:
                self._column_layout.append((i, min(cell_width, remaining_width)))
            remaining_width -= cell_width + 2
        self._scroll_to_cursor()
        self._drawn_lines_by_y.clear()
        self._base_style = None
        self.refresh()

    # ----------------------------------------------------------------------------------- drawing

    def _lines_of(self, index: int) -> list[Sequence[Span]]:
        """Return the cells of each line of a row. Continuation lines hold only the sentence."""
        cells = self.get_row_cells(self.keys[index])
        prose_columns = [(i, width) for i, width in self._column_layout if self.columns[i].is_prose]
        if not (self.wraps_text and cells and prose_columns):
            return [cells]
        prose_index, width = prose_columns[0]
        text, tone = cells[prose_index]
        first_line, *extra_lines = _wrap(self._styler.to_displayable(text), width)
        return [
            (*cells[:prose_index], (first_line, tone), *cells[prose_index + 1 :]),
            *((*[("", "")] * prose_index, (line, tone)) for line in extra_lines),
        ]

    def _height_of(self, index: int) -> int:
        return len(self._lines_of(index)) if self.wraps_text else 1

    def full_height(self, limit: int) -> int:
        """Return the lines needed for the heading and all rows, but at most `limit`."""
        return min(1 + sum(map(self._height_of, range(min(len(self.keys), limit)))), limit)

    def _rebuild_line_map(self) -> None:
        """Assign the rows from the scroll position onwards to the visible lines."""
        self._line_map = []
        for index in range(self._top_index, len(self.keys)):
            if len(self._line_map) >= self._viewport_height:
                break
            self._line_map += [(index, line_index) for line_index in range(self._height_of(index))]

    def _top_to_show(self, last_index: int) -> int:
        """Return the smallest scroll position at which row `last_index` is completely visible."""
        free_lines = self._viewport_height
        for index in range(last_index, -1, -1):
            free_lines -= self._height_of(index)
            if free_lines < 0:
                return min(index + 1, last_index)
        return 0

    def _line_content(self, y: int) -> object:
        """Return a comparable description of line `y`, used to draw it and to detect changes."""
        has_thumb = self._has_scroll_thumb(y)
        if y == 0 and self.keys:
            return True, self.sort_column_title, has_thumb
        if not 0 < y <= len(self._line_map):
            return False, self.empty_text if y == 0 else "", has_thumb
        index, line_idx = self._line_map[y - 1]
        key = self.keys[index]
        lines = self._lines_of(index)
        is_selected = key == self.key
        highlight = is_selected and self.has_focus
        cursor_mark = ">" if is_selected and not line_idx else " "
        gutter = cursor_mark + (self._row_mark if key in self._marked_keys else " ")
        # The row may have become shorter since its lines were mapped.
        return tuple(lines[line_idx]) if line_idx < len(lines) else (), highlight, has_thumb, gutter

    def _has_scroll_thumb(self, y: int) -> bool:
        """Return whether the scrollbar thumb covers line `y`."""
        view_height = self._viewport_height
        row_count = len(self.keys)
        if y == 0 or row_count <= self._rows_in_view:
            return False
        thumb_top = self._top_index * view_height // row_count
        return thumb_top < y <= thumb_top + max(view_height * self._rows_in_view // row_count, 1)

    @property
    def _rows_in_view(self) -> int:
        return self._line_map[-1][0] - self._top_index + 1 if self._line_map else 0

    @property
    def _viewport_height(self) -> int:
        return max(self._last_size.height - 1, 1)

    def render_line(self, y: int) -> Strip:
        content = self._drawn_lines_by_y[y] = self._line_content(y)
        base_style = self._base_style = self._base_style or self.rich_style
        match content:
            case (tuple() as cells, bool() as highlight, bool() as has_thumb, str() as gutter):
                style = base_style
                if highlight:
                    style += self._styler.cursor_style()
                return self._draw(cells, style, gutter, has_thumb=has_thumb)
            case (True, _, _):
                cells = tuple((self._heading(column), "head") for column in self.columns)
                return self._draw(cells, base_style, "  ", has_thumb=False)
            case (False, str() as text, bool() as has_thumb):
                text = self._truncate(f"  {self._styler.to_displayable(text)}", self.size.width)
                segments = [Segment(text, base_style + self._styler.style("dim"))]
                return Strip(segments).adjust_cell_length(self.size.width, base_style)
            case _:
                raise AssertionError(content)

    def _heading(self, column: ColumnLayout) -> str:
        return column.title + self._sort_mark * (column.title == self.sort_column_title)

    def _draw(self, cells: Sequence[Span], style: Style, gutter: str, *, has_thumb: bool) -> Strip:
        segments = [Segment(gutter, style)]
        used_width = 2
        for i, width in self._cell_layout(len(cells)):
            text, tone = cells[i] if i < len(cells) else ("", "")
            text = self._styler.to_displayable(text)
            if self.columns[i].is_prose and len(text) > width:
                text = self._abbreviate(text, width)
            text = self._truncate(text, width)
            padding = Segment(" " * (width - cell_len(text)), style)
            content = Segment(text, style + self._styler.style(tone))
            segments += [padding, content] if self.columns[i].aligns_right else [content, padding]
            segments.append(Segment("  ", style))
            used_width += width + 2
        strip = Strip(segments, used_width).adjust_cell_length(self.size.width - 1, style)
        thumb = Segment(self._scroll_thumb if has_thumb else " ", style + self._styler.style("dim"))
        return Strip([*strip, thumb], self.size.width)

    def _cell_layout(self, cell_count: int) -> list[tuple[int, int]]:
        """Return the layout for a row. If it has fewer cells than columns, its last cell spans."""
        if not 0 < cell_count < len(self.columns):
            return self._column_layout
        layout = [(i, width) for i, width in self._column_layout if i < cell_count - 1]
        widths = [width + 2 for i, width in self._column_layout if i >= cell_count - 1]
        return [*layout, (cell_count - 1, sum(widths) - 2)] if widths else layout

    def _abbreviate(self, text: str, width: int) -> str:
        """Shorten a sentence so that less of its end is cut off.

        This drops a leading "name: " if the name is repeated later, and abbreviates very long names
        in the middle.
        """
        head, _, tail = text.partition(": ")
        if any("." in word and word in tail for word in head.split()):
            text = tail
        words = text.split(" ")
        for i in sorted(range(len(words)), key=lambda i: -len(words[i])):
            excess_length = len(" ".join(words)) - width
            if excess_length <= 0 or len(words[i]) <= ABBREVIATED_NAME_LENGTH_MIN:
                break
            length = max(len(words[i]) - excess_length, ABBREVIATED_NAME_LENGTH_MIN) - 1
            words[i] = words[i][: length // 2] + self._ellipsis + words[i][length // 2 - length :]
        return " ".join(words)

    def _truncate(self, text: str, width: int) -> str:
        if (len(text) <= width and text.isascii()) or cell_len(text) <= width:
            return text
        return set_cell_size(text, max(width - 1, 0)) + self._styler.ellipsis

    # ------------------------------------------------------------------------------------ moving

    def _move_cursor_to(self, index: int) -> None:
        if not self.keys:
            return
        self.freeze_order()
        self._row_shifted_at = -math.inf
        self._has_cursor_moved = True
        self._index = max(0, min(index, len(self.keys) - 1))
        self.key = self.keys[self._index]
        if self._on_move is not None:
            self._on_move()
        self._scroll_to_cursor()
        self.repaint_changed()
        self.post_message(CursorMoved(self, self.key))

    def _scroll_to_cursor(self) -> None:
        if self.keys:
            self._top_index = max(min(self._top_index, self._index), self._top_to_show(self._index))
        self._top_index = min(self._top_index, self._top_to_show(len(self.keys) - 1))
        self._rebuild_line_map()

    def _scroll(self, step: int) -> None:
        """Scroll the view, moving the cursor only as far as needed to keep it visible."""
        self._top_index = max(0, min(self._top_index + step, self._top_to_show(len(self.keys) - 1)))
        index = max(self._top_index, min(self._index, self._top_index + self._viewport_height - 1))
        while index > self._top_index and self._top_to_show(index) > self._top_index:
            index -= 1
        self._move_cursor_to(index)

    def action_move(self, row_delta: int) -> None:
        self._move_cursor_to(self._index + row_delta)

    def action_page(self, page_delta: int) -> None:
        self._move_cursor_to(self._index + page_delta * max(self._rows_in_view - 1, 1))

    def action_edge(self, to_end: bool) -> None:
        if to_end:
            self._move_cursor_to(len(self.keys) - 1)
        else:
            self._top_index = 0
            self._move_cursor_to(self._most_urgent_index)
            self._has_cursor_moved = False

    def action_pick(self) -> None:
        if self.key is not None:
            self.post_message(RowOpened(self, self.key))

    # ------------------------------------------------------------------------------------ events

    def on_resize(self) -> None:
        self._last_size = self.size
        if not self._has_cursor_moved:
            # Scroll to the top, because the first heading may have scrolled out of view while the
            # list was hidden.
            self._top_index = 0
        self.lay_out_columns()
        self.post_message(CursorMoved(self, self.key))

    def on_focus(self, event: events.Focus) -> None:
        self._handle_focus_change(event, events.DescendantFocus(self), has_focus=True)

    def on_blur(self, event: events.Blur) -> None:
        self._handle_focus_change(event, events.DescendantBlur(self), has_focus=False)

    def _handle_focus_change(
        self, event: events.Event, parent_event: events.Event, *, has_focus: bool
    ) -> None:
        """Handle a focus change by repainting only the selected row, not the whole widget."""
        event.prevent_default()
        # Set `has_focus` without restyling, because no rule in app.tcss depends on it.
        self.set_reactive(RowList.has_focus, has_focus)
        if self.parent is not None:
            self.parent.post_message(parent_event)
        for y, (index, _) in enumerate(self._line_map, 1):
            if index == self._index:
                self._repaint_line(y)

    def on_click(self, event: events.Click) -> None:
        offset = event.get_content_offset(self)
        if offset is None:
            return
        if offset.y == 0:
            if (column := self._column_at(offset.x)) is not None:
                self.post_message(HeadingClicked(self, column.title))
            return
        if offset.y <= len(self._line_map):
            self._move_cursor_to(self._line_map[offset.y - 1][0])
            if event.chain == 2:
                self.action_pick()

    def _column_at(self, x: int) -> ColumnLayout | None:
        right_edge = 2
        for i, width in self._column_layout:
            right_edge += width + 2
            if x < right_edge:
                return self.columns[i]
        return None

    def on_mouse_scroll_down(self, event: events.MouseScrollDown) -> None:
        event.stop()
        self._scroll(WHEEL_SCROLL_ROWS)

    def on_mouse_scroll_up(self, event: events.MouseScrollUp) -> None:
        event.stop()
        self._scroll(-WHEEL_SCROLL_ROWS)
