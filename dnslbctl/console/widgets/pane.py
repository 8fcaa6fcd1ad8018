"""The pane widget: a bordered list of rows, with the details of the selected row below it."""

from typing import Self

from textual.app import ComposeResult
from textual.color import Color
from textual.containers import Vertical
from textual.content import Content
from textual.geometry import Region

from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.rowlist import RowList
from dnslbctl.console.widgets.styled_text import StyledText

_BORDER_LINES = 2
DETAIL_LINES = 6
"""The number of lines reserved for details, however long the list is."""


class Pane(Vertical):
    """A titled pane with a row list and a details area.

    With `fits_rows`, the list takes only the lines that it needs, and the details get the rest.
    """

    def __init__(
        self, name: str, title: str, rows: RowList, styler: TextStyler, *, fits_rows: bool = False
    ) -> None:
        super().__init__(id=f"pane-{name}", classes="pane")
        self._title = title
        self._styler = styler
        self._fits_rows = fits_rows
        self._subtitle = ""
        self.reserved_lines = DETAIL_LINES
        """The minimum number of lines for the details, in a pane whose list is sized to fit its
        rows.
        """
        self.rows = rows
        self.detail = StyledText(styler, classes="detail")

    def compose(self) -> ComposeResult:
        yield self.rows
        yield self.detail

    def on_mount(self) -> None:
        self.paint_frame()

    def on_descendant_focus(self) -> None:
        self.paint_frame()

    def on_descendant_blur(self) -> None:
        self.paint_frame()

    def paint_frame(self) -> None:
        """Draw the border and title, highlighted if the pane has the focus.

        A `:focus-within` rule in app.tcss would restyle every child on each focus change, which is
        slower than everything else that a key does.
        """
        palette = self._styler.palette
        has_focus = self.has_focus_within
        style = f"bold {palette.blue}" if has_focus else palette.muted
        self.border_title = Content.styled(self._title, style)
        colour = Color.parse(palette.blue if self._styler.colour else palette.foreground)
        border_type = "round" if self._styler.unicode else "ascii"
        for edge in ("border_top", "border_right", "border_bottom", "border_left"):
            self.styles.set_rule(edge, (border_type, colour) if has_focus else None)

    def set_subtitle(self, subtitle: str) -> None:
        """Show `subtitle` in the bottom border."""
        if self._subtitle != subtitle:
            self._subtitle = subtitle
            self.border_subtitle = Content(subtitle)

    def refresh(
        self, *regions: Region, repaint: bool = True, layout: bool = False, recompose: bool = False
    ) -> Self:
        """Repaint only the border; the children repaint themselves."""
        width, height = self.outer_size
        sides = (Region(-1, -1, 1, height), Region(width - 2, -1, 1, height))
        frame = (Region(-1, -1, width, 1), Region(-1, height - 2, width, 1), *sides)
        regions = regions or frame
        return super().refresh(*regions, repaint=repaint, layout=layout, recompose=recompose)

    def on_resize(self) -> None:
        self.fit_list_height()

    def fit_list_height(self) -> None:
        """Shrink the list to the height of its rows, if this pane gives its spare lines to the
        details.
        """
        if self._fits_rows:
            free_lines = self.content_size.height - self.reserved_lines
            self.rows.styles.height = max(self.rows.full_height(free_lines), 2)

    def full_height(self, limit: int, detail_lines_min: int = 0) -> int:
        """Return the height that shows all content, counting at most `limit` lines of rows.

        `detail_lines_min` reserves room, so that the height stays the same as the cursor moves.
        """
        height = max(self.detail.line_count, detail_lines_min) + 1 if self.detail.display else 0
        return _BORDER_LINES + max(self.rows.full_height(limit), 2) + height
