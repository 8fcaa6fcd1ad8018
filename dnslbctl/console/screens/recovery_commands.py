"""A modal page of suggested shell commands that can be selected and copied."""

from collections.abc import Awaitable, Callable, Sequence
from typing import ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalScroll
from textual.content import Content
from textual.screen import ModalScreen

from dnslbctl.console.recovery_advice import RecoveryStep
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.styled_text import StyledText
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.text.output import Line


class RecoveryCommandsScreen(ModalScreen[None]):
    """The page of troubleshooting commands for one problem.

    `summary` describes the problem, and `copy_to_clipboard` is called with the selected command.
    `run_probe` runs a step that repeats a check; it is None if the console may not do that.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q,enter", "leave", priority=True),
        Binding("y", "copy", priority=True),
        Binding("x", "probe", priority=True),
        Binding("down,j,tab", "choose(1)", priority=True),
        Binding("up,k,shift+tab", "choose(-1)", priority=True),
    ]

    def __init__(
        self,
        styler: TextStyler,
        summary: Sequence[Line],
        steps: Sequence[RecoveryStep],
        copy_to_clipboard: Callable[[str], None],
        run_probe: Callable[[RowKey], Awaitable[None]] | None,
    ) -> None:
        super().__init__()
        self._styler = styler
        self._summary = summary
        self._steps = steps
        self._copy_to_clipboard = copy_to_clipboard
        self._run_probe = run_probe
        self._selected_index = 0

    def compose(self) -> ComposeResult:
        with VerticalScroll(classes="page") as box:
            box.border_title = Content("Troubleshoot")
            yield StyledText(self._styler, name="about")
            for index in range(len(self._steps)):
                yield StyledText(self._styler, name=f"step-{index}")

    def on_mount(self) -> None:
        self.set_focus(self.query_one(VerticalScroll))
        self.query_one("#about", StyledText).show(self._summary)
        self._paint_steps()

    def _paint_steps(self) -> None:
        can_run = self._run_probe and self._steps[self._selected_index].probed_key
        hint = f"j/k select, {'x runs it, ' if can_run else ''}y copies, esc closes"
        self.query_one(VerticalScroll).border_subtitle = hint
        for index, (purpose, command, _) in enumerate(self._steps):
            mark, tone = ("> ", "key") if index == self._selected_index else ("  ", "")
            lines: list[Line] = [[], [(purpose, "dim")], [(mark, tone), (command, tone or "bold")]]
            self.query_one(f"#step-{index}", StyledText).show(lines)

    def action_choose(self, step: int) -> None:
        self._selected_index = (self._selected_index + step) % len(self._steps)
        self._paint_steps()
        self.query_one(f"#step-{self._selected_index}").scroll_visible(animate=False)

    def action_copy(self) -> None:
        self._copy_to_clipboard(self._steps[self._selected_index].command)

    async def action_probe(self) -> None:
        if self._run_probe and (key := self._steps[self._selected_index].probed_key):
            await self._run_probe(key)

    def action_leave(self) -> None:
        self.dismiss(None)
