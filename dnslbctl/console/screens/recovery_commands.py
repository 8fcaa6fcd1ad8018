"""A modal page of suggested shell commands that can be selected and copied."""

from collections.abc import Callable, Sequence
from typing import ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalScroll
from textual.content import Content
from textual.screen import ModalScreen

from dnslbctl.console.recovery_advice import RecoveryStep
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.styled_text import StyledText
from dnslbctl.text.output import Line


class RecoveryCommandsScreen(ModalScreen[None]):
    """The page of troubleshooting commands for one problem.

    `summary` describes the problem, and `copy_to_clipboard` is called with the selected command.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q,enter", "leave", priority=True),
        Binding("y", "copy", priority=True),
        Binding("down,j,tab", "choose(1)", priority=True),
        Binding("up,k,shift+tab", "choose(-1)", priority=True),
    ]

    def __init__(
        self,
        styler: TextStyler,
        summary: Sequence[Line],
        steps: Sequence[RecoveryStep],
        copy_to_clipboard: Callable[[str], None],
    ) -> None:
        super().__init__()
        self._styler = styler
        self._summary = summary
        self._steps = steps
        self._copy_to_clipboard = copy_to_clipboard
        self._selected_index = 0

    def compose(self) -> ComposeResult:
        with VerticalScroll(classes="page") as box:
            box.border_title = Content("Troubleshoot")
            box.border_subtitle = "j/k select, y copies, esc closes"
            yield StyledText(self._styler, name="about")
            for index in range(len(self._steps)):
                yield StyledText(self._styler, name=f"step-{index}")

    def on_mount(self) -> None:
        self.set_focus(self.query_one(VerticalScroll))
        self.query_one("#about", StyledText).show(self._summary)
        self._paint_steps()

    def _paint_steps(self) -> None:
        for index, (purpose, command) in enumerate(self._steps):
            mark, tone = ("> ", "key") if index == self._selected_index else ("  ", "")
            lines: list[Line] = [[], [(purpose, "dim")], [(mark, tone), (command, tone or "bold")]]
            self.query_one(f"#step-{index}", StyledText).show(lines)

    def action_choose(self, step: int) -> None:
        self._selected_index = (self._selected_index + step) % len(self._steps)
        self._paint_steps()
        self.query_one(f"#step-{self._selected_index}").scroll_visible(animate=False)

    def action_copy(self) -> None:
        self._copy_to_clipboard(self._steps[self._selected_index].command)

    def action_leave(self) -> None:
        self.dismiss(None)
