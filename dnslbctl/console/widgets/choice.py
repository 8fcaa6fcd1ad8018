"""A radio-button widget, operated with the mouse or through the form's key bindings."""

from collections.abc import Sequence

from rich.style import Style
from rich.text import Text
from textual.events import Click
from textual.geometry import Size
from textual.message import Message
from textual.reactive import reactive
from textual.widget import Widget

from dnslbctl.console.terminal.styles import TextStyler

VISIBLE_MAX = 5
"""The maximum number of visible options; a longer list scrolls around the selected one."""


class Choice(Widget, can_focus=True):
    """A single choice among (value, label) options, shown on one line if they fit.

    If `value` is not among them, nothing is selected until the user chooses.
    """

    chosen: reactive[int] = reactive(0)
    """The index of the selected option, or -1."""

    class Changed(Message):
        """Posted when another option is selected."""

    def __init__(
        self, options: Sequence[tuple[str, str]], value: str, styler: TextStyler, name: str
    ) -> None:
        super().__init__(id=name)
        self._options = options
        self._styler = styler
        self._labels = [styler.to_displayable(label) for _, label in options]
        index = next((i for i, option in enumerate(options) if option[0] == value), -1)
        self.set_reactive(Choice.chosen, index)

    @property
    def value(self) -> str:
        return self._options[self.chosen][0] if self.chosen >= 0 else ""

    def _fits_one_line(self, width: int) -> bool:
        """Return whether all options fit on one line."""
        mark_width = 2 if self._styler.unicode else 4
        return sum(len(label) + mark_width + 3 for label in self._labels) - 3 <= width

    def get_content_height(self, container: Size, viewport: Size, width: int) -> int:
        return 1 if self._fits_one_line(width) else min(len(self._options), VISIBLE_MAX)

    def render(self) -> Text:
        fits_one_line = self._fits_one_line(self.size.width)
        option_count = len(self._options)
        start = 0
        end = option_count
        if not fits_one_line:
            start = min(max(self.chosen - VISIBLE_MAX // 2, 0), max(option_count - VISIBLE_MAX, 0))
            end = min(start + VISIBLE_MAX, option_count)
        text = Text(no_wrap=True, overflow="ellipsis")
        for i in range(start, end):
            if i > start:
                text.append("   " if fits_one_line else "\n")
            self._append_option(text, i)
            if i == start > 0:
                text.append(f"   {start} more above", self._styler.style("dim"))
            if i == end - 1 < option_count - 1:
                text.append(f"   {option_count - end} more below", self._styler.style("dim"))
        return text

    def _append_option(self, text: Text, i: int) -> None:
        on_mark, off_mark = ("●", "○") if self._styler.unicode else ("(*)", "( )")
        is_chosen = i == self.chosen
        tone = ("key" if self.has_focus else "bold") if is_chosen else "dim"
        if self.chosen < 0:
            tone = ""
        style = self._styler.style(tone) + Style.from_meta({"option": i})
        text.append(f"{on_mark if is_chosen else off_mark} {self._labels[i]}", style)

    def on_focus(self) -> None:
        self.refresh()

    def on_blur(self) -> None:
        self.refresh()

    def move_selection(self, offset: int) -> None:
        """Select another option. Any first key selects the first, which is the safest."""
        self.chosen = 0 if self.chosen < 0 else (self.chosen + offset) % len(self._options)

    def on_click(self, event: Click) -> None:
        if (index := event.style.meta.get("option")) is not None:
            self.chosen = index

    def watch_chosen(self) -> None:
        self.post_message(self.Changed())
