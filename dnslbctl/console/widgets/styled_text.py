"""A text widget that repaints only when its text changes, and relayouts only when its size does."""

from collections.abc import Iterable

from rich.cells import cell_len
from rich.segment import Segment
from rich.text import Text
from textual.events import Click
from textual.strip import Strip
from textual.widgets import Static

from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.text.output import Line

_VALUE_WIDTH_MIN = 20
CLICK_ACTION_KEY = "go"
"""The style metadata key that names the action to run when the text is clicked.

Textual's own `@click` is not used, because it styles the text as a link.
"""


class StyledText(Static):
    """A block of styled text. Calling `show` with unchanged content is cheap."""

    def __init__(self, styler: TextStyler, *, name: str | None = None, classes: str = "") -> None:
        super().__init__(id=name, classes=classes, markup=False)
        self._styler = styler
        self._text: Text | None = None
        self._wrap_size = (0, 0)
        """The width at which the text was last wrapped, and the resulting number of lines."""

    def show(self, lines: Iterable[Line]) -> None:
        self.show_text(self._styler.text(lines))

    def show_table(self, lines: Iterable[Line]) -> None:
        """Show lines that start with a padded label, wrapping each value within its own column."""
        rows = []
        for label, *value in lines:
            indent = len(label[0])
            width = max(self.content_region.width - indent, _VALUE_WIDTH_MIN)
            first_line, *extra_lines = self._styler.text([value]).wrap(self.app.console, width)
            rows.append(self._styler.text([[label]]) + first_line)
            rows += [Text(" " * indent) + extra_line for extra_line in extra_lines]
        self.show_text(Text("\n").join(rows))

    @property
    def line_count(self) -> int:
        """The number of lines that the text takes at the widget's current width."""
        width = self.content_region.width
        if self._text is None or not width:
            return 0
        if width == self._wrap_size[0]:
            return self._wrap_size[1]
        return len(self._text.wrap(self.app.console, width))

    def show_text(self, text: Text) -> None:
        if text == self._text and text.spans == (self._text.spans if self._text else None):
            return
        self._text = text
        # A layout of the whole screen costs more than a repaint, so request one only if the size
        # changes.
        width = self.content_region.width
        wrap_size = width, len(text.wrap(self.app.console, width)) if width else 0
        self.update(text, layout=wrap_size != self._wrap_size)
        self._wrap_size = wrap_size

    def render_line(self, y: int) -> Strip:
        """Render a line, and mark the last visible one if the widget is too short for the text."""
        strip = super().render_line(y)
        (width, height) = self.content_size
        if y != height - 1 or self.line_count <= height:
            return strip
        end = max(min(cell_len(strip.text.rstrip()), width - 2), 0)
        ellipsis_segment = Segment(f" {self._styler.ellipsis}".ljust(width - end), self.rich_style)
        return Strip([*strip.crop(0, end), ellipsis_segment], width)

    async def on_click(self, event: Click) -> None:
        if (action := event.style.meta.get(CLICK_ACTION_KEY)) is not None:
            await self.app.run_action(action, self.app)
