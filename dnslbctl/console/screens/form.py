"""The modal screen that shows a form, submits it, and displays the outcome.

If the daemon's reply is lost, the screen reports that the outcome is unknown.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import zip_longest
from typing import ClassVar, Literal

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal, Vertical, VerticalScroll
from textual.widget import Widget
from textual.widgets import Button, Input, Label

from dnslbctl.client import Failed, Unreached
from dnslbctl.console import background
from dnslbctl.console.forms.base import ADVANCED, CONFIRM, Field, Form, FormEvaluation
from dnslbctl.console.forms.submit import Outcome
from dnslbctl.console.screens.base import OverlayScreen
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.choice import Choice
from dnslbctl.console.widgets.styled_text import StyledText
from dnslbctl.console.widgets.text_input import TextInput
from dnslbctl.text.output import Line, sanitize, text_of

type FormState = Literal["opening", "open", "sent", "done"]
type FormEvaluator = Callable[[Form, dict[str, str]], FormEvaluation]
type SendCommands = Callable[[FormEvaluation], Awaitable[Sequence[Outcome]]]
type FetchDefault = Callable[[], Awaitable[tuple[str, str] | None]]
_YES_INPUTS = ("y", "yes")
_OUTCOME_LINES_MAX = 6
"""The maximum number of outcome lines in the footer; more would hide its button at 80 x 24."""
SPACING_HEIGHT_MIN = 20
"""The minimum terminal height for blank lines between fields."""


class FormScreen(OverlayScreen):
    """The modal screen for one form.

    It moves from "opening" to "open" when mounted, to "sent" on submission, and to "done" when the
    outcome arrives. A refused command returns it to "open" for correction. If it was closed before
    the reply, the outcome appears as a notification.

    `evaluate` checks the form against the current state. `send_commands` submits it and may raise
    `Failed`. `fetch_default` fetches a default as (field, value), or returns None. `follow_up`
    returns the lines below the outcome that keep changing, such as when a server may be stopped.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        # These bindings have priority, so that the focus moves before the next key is handled,
        # however fast the user types.
        Binding("escape", "leave", priority=True),
        Binding("tab", "go(1)", priority=True),
        Binding("shift+tab", "go(-1)", priority=True),
        Binding("down", "arrow(1)", priority=True),
        Binding("up", "arrow(-1)", priority=True),
        Binding("right,j,space", "choose(1)", priority=True),
        Binding("left,k", "choose(-1)", priority=True),
        Binding("right", "arrow(1)"),
        Binding("left", "arrow(-1)"),
        Binding("pagedown", "page(1)", priority=True),
        Binding("pageup", "page(-1)", priority=True),
        Binding("enter", "accept", priority=True),
        Binding("y,Y", "confirm", priority=True),
        Binding("ctrl+o", "show_advanced", priority=True),
    ]

    def __init__(
        self,
        form: Form,
        styler: TextStyler,
        evaluate: FormEvaluator,
        send_commands: SendCommands,
        fetch_default: FetchDefault | None = None,
        *,
        follow_up: Callable[[FormEvaluation], list[Line]],
    ) -> None:
        super().__init__(classes="danger" if form.is_risky else "")
        self.form = form
        self._styler = styler
        self._evaluate = evaluate
        self._send_commands = send_commands
        self._fetch_default = fetch_default
        self._follow_up = follow_up
        self._result_lines: list[Line] = []
        self._state: FormState = "opening"
        self._refusal_lines: list[Line] = []
        self._hidden_advanced = {field.name: field for field in form.fields if field.is_advanced}
        self.evaluation: FormEvaluation | None = None

    @property
    def is_submitted(self) -> bool:
        return self._state in ("sent", "done")

    def compose(self) -> ComposeResult:
        with Vertical(classes="form") as box:
            box.border_title = self.form.title
            with VerticalScroll(id="body", can_focus=False):
                yield StyledText(self._styler, name="what")
                yield from self._compose_rows()
                yield from self._compose_field(Field(CONFIRM, "confirm", hint="y/N"))
                yield StyledText(self._styler, name="so")
                yield StyledText(self._styler, name="verb")
            with Vertical(id="foot"):
                yield StyledText(self._styler, name="verdict")
                with Horizontal(id="buttons"):
                    yield Button("Cancel", id="cancel", compact=True)
                    yield Button(self.form.submit_label, id="do", compact=True)

    def _compose_rows(self) -> ComposeResult:
        for field, next_field in zip_longest(self.form.fields, self.form.fields[1:]):
            if next_field is not None and next_field.shares_row:
                with Horizontal(classes="pair"):
                    yield from self._compose_field(field)
                    yield from self._compose_field(next_field)
            elif not field.shares_row:
                yield from self._compose_field(field)

    def _compose_field(self, field: Field) -> ComposeResult:
        with Horizontal(classes="field", id=f"row-{field.name}"):
            yield Label(field.label)
            if field.choices:
                yield Choice(field.choices, field.value, self._styler, name=field.name)
            else:
                yield TextInput(field.value, placeholder=field.hint, id=field.name, compact=True)

    def on_mount(self) -> None:
        self.query_one("#row-confirm").display = False
        self._state = "open"
        self.reevaluate()
        self.set_focus(self._initial_focus_widget())
        if self._fetch_default is not None:
            background.spawn(self, partial(self._fill_in_fetched_default, self._fetch_default))

    def _initial_focus_widget(self) -> Widget:
        """Return the widget to focus first: a field that needs input, or else a button."""
        for name in (*(field.name for field in self.form.fields if not field.skips_focus), CONFIRM):
            if self.query_one(f"#row-{name}").display:
                return self.query_one(f"#{name}")
        submit_button = self.query_one("#do", Button)
        return self.query_one("#cancel") if submit_button.disabled else submit_button

    # ------------------------------------------------------------------------------- evaluating

    def values(self) -> dict[str, str]:
        values_by_field = {}
        for field in self.form.fields:
            widget = self.query_one(f"#{field.name}")
            assert isinstance(widget, Input | Choice)
            values_by_field[field.name] = widget.value.strip()
        return values_by_field if self._hidden_advanced else {**values_by_field, ADVANCED: "yes"}

    def action_show_advanced(self) -> None:
        """Show the advanced fields, and move to the first of them."""
        if self._hidden_advanced and self._state == "open":
            name = next(iter(self._hidden_advanced))
            self._hidden_advanced = {}
            self.reevaluate()
            self.set_focus(self.query_one(f"#{name}"))

    async def _fill_in_fetched_default(self, fetch_default: FetchDefault) -> None:
        """Fill in a default fetched from the daemon, unless the user has edited that field."""
        if (default := await fetch_default()) is None or self._state != "open":
            return
        name, value = default
        field = next(field for field in self.form.fields if field.name == name)
        # The widget lookup finds nothing if the form was closed during the request.
        for widget in self.query(f"#{name}").results(Input):
            if widget.value == field.value:
                widget.value = value

    def reevaluate(self) -> None:
        """Evaluate the form and update the screen; called after each key and each state change."""
        # Do nothing unless the form is fully shown. A key event may arrive after the form has
        # closed, and a state change may arrive while its widgets are being mounted or removed.
        if self._state != "open" or not self._is_top_screen() or not self._is_fully_mounted():
            return
        evaluation = self.evaluation = self._evaluate(self.form, self.values())
        self._show_lines("#what", evaluation.target or self.form.target)
        self._show_lines("#so", evaluation.effects)
        confirm_input = self.query_one(f"#{CONFIRM}", Input)
        if not evaluation.blocker:
            # While the command is forbidden, leave the confirmation row as it is. Hiding it would
            # take the focus away from a user who is typing there.
            self.query_one(f"#row-{CONFIRM}").display = evaluation.needs_confirmation
        hidden_names = evaluation.hidden_names.union(self._hidden_advanced)
        for field in self.form.fields:
            self.query_one(f"#row-{field.name}").display = field.name not in hidden_names
        input_error = evaluation.input_error
        if evaluation.needs_confirmation and confirm_input.value.strip().lower() not in _YES_INPUTS:
            input_error = input_error or "type y to confirm"
        status_lines: list[Line] = [*self._refusal_lines]
        if evaluation.blocker:
            status_lines.append(self._failure_line(evaluation.blocker))
        elif input_error:
            status_lines.append([(input_error, "key")])
        self._show_lines("#verdict", status_lines)
        cli_line = [[("$ ", "dim"), (evaluation.cli_line, "dim")]] if evaluation.cli_line else []
        self.query_one("#verb", StyledText).show(cli_line)
        self.query_one("#do", Button).disabled = bool(evaluation.blocker or input_error)
        self.call_after_refresh(self._fit_body)

    def _is_fully_mounted(self) -> bool:
        dom_ids = ("body", "what", "so", CONFIRM, f"row-{CONFIRM}", "foot", "verdict", "verb", "do")
        return all(self.query(f"#{name}") for name in dom_ids)

    def _show_lines(self, selector: str, lines: Sequence[Line]) -> None:
        """Fill a text widget, or hide it if there are no lines."""
        self.query_one(selector, StyledText).show(lines)
        self.query_one(selector).display = bool(lines)

    @on(Choice.Changed)
    def _clear_confirmation(self) -> None:
        """Clear the confirmation, which was given for a different choice."""
        for confirm_input in self.query(f"#{CONFIRM}").results(Input):
            confirm_input.value = ""
        self._on_value_changed()

    @on(Input.Changed)
    def _on_value_changed(self) -> None:
        self._refusal_lines = []
        self.reevaluate()

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Enable j, k and space only on a choice, and y only outside the text fields."""
        if action == "confirm":
            return self._state == "open" and not isinstance(self.focused, Input)
        return action != "choose" or isinstance(self.focused, Choice)

    def action_confirm(self) -> None:
        """Type y into the confirmation field and move there, if the form asks for that."""
        if self.query_one(f"#row-{CONFIRM}").display:
            confirm_input = self.query_one(f"#{CONFIRM}", Input)
            confirm_input.value = "y"
            self.set_focus(confirm_input)

    def action_choose(self, step: int) -> None:
        self.action_arrow(step)

    def action_go(self, step: int) -> Widget:
        """Move the focus by `step` fields or buttons, and return the focused widget.

        The form is evaluated first, because the previous key may have revealed another field.
        """
        self.reevaluate()
        names = [*(field.name for field in self.form.fields), CONFIRM]
        inputs = [self.query_one(f"#{n}") for n in names if self.query_one(f"#row-{n}").display]
        tab_stops: list[Widget] = [w for w in (*inputs, *self.query(Button)) if not w.disabled]
        index = tab_stops.index(self.focused) if self.focused in tab_stops else -1
        next_widget = tab_stops[(index + step) % len(tab_stops)]
        self.set_focus(next_widget)
        return next_widget

    def action_arrow(self, step: int) -> None:
        """Select the next option of a choice, or else move to the next field or button."""
        if isinstance(self.focused, Choice):
            self.focused.move_selection(step)
        else:
            self.action_go(step)

    def action_page(self, step: int) -> None:
        body = self.query_one("#body")
        body.scroll_relative(y=step * max(body.size.height - 1, 1), animate=False)

    def on_resize(self) -> None:
        self.set_class(self.size.height < SPACING_HEIGHT_MIN, "low")
        self.call_after_refresh(self._fit_body)
        if self.focused is not None:
            self.call_after_refresh(self.focused.scroll_visible, animate=False)

    def _fit_body(self) -> None:
        """Limit the body to the height that the footer leaves, and show a hint if it scrolls."""
        if not self._is_fully_mounted():
            return
        box, body, footer = (self.query_one(name) for name in (".form", "#body", "#foot"))
        body.styles.max_height = max(self.size.height - footer.outer_size.height - 2, 1)
        hints = [f"ctrl+o shows {field.label}" for field in self._hidden_advanced.values()]
        hints += ["PgUp/PgDn to scroll"] if body.max_scroll_y else []
        subtitle = "; ".join(hints)
        # Assigning the subtitle always causes a repaint, so assign it only if it has changed.
        if (box.border_subtitle or "") != subtitle:
            box.border_subtitle = subtitle

    def action_accept(self) -> None:
        """Handle enter: move to the next field, or press the focused button.

        The submit button is pressed through a message, so all earlier keys are processed first.
        """
        match self.focused:
            case Button(id="cancel"):
                self.action_leave()
            case Button() as button:
                button.press()
            case field:
                self.reevaluate()
                submit_button = self.query_one("#do", Button)
                if self.action_go(1) is self.query_one("#cancel"):
                    # Skip Cancel: a user who presses enter after each field wants to submit.
                    self.set_focus(field if submit_button.disabled else submit_button)

    # ---------------------------------------------------------------------------------- sending

    @on(Button.Pressed, "#cancel")
    def action_leave(self) -> None:
        """Close the form. A command already sent continues, and reports by notification."""
        self.dismiss(None)

    @on(Button.Pressed, "#do")
    def _submit(self) -> None:
        self.reevaluate()
        if self._state == "done" or self.query_one("#do", Button).disabled:
            return
        assert self.evaluation is not None
        self._state = "sent"
        self._set_enabled(False)
        self._show_lines("#verdict", [[("waiting for the command to take effect", "key")]])
        self.query_one("#cancel", Button).label = "Hide"
        self.set_focus(self.query_one("#cancel"))
        # Send the command in a worker of the app, so that closing this screen does not cancel it.
        background.spawn(self.app, partial(self._send_and_report, self.evaluation))

    def _set_enabled(self, is_enabled: bool) -> None:
        for field in (*self.form.fields, Field(CONFIRM, "")):
            self.query_one(f"#{field.name}").disabled = not is_enabled
        self.query_one("#do", Button).disabled = not is_enabled

    async def _send_and_report(self, evaluation: FormEvaluation) -> None:
        try:
            outcomes = await self._send_commands(evaluation)
        except Unreached as error:
            hint = "to see whether it was applied, check Events (key 5) and alerts (key 1)"
            self._show_result([[(sanitize(str(error)), "bad")], [(hint, "")]], "error")
        except Failed as error:
            self._show_refusal(str(error))
        else:
            self._show_outcomes(outcomes)

    def _show_outcomes(self, outcomes: Sequence[Outcome]) -> None:
        """Show the outcomes, failures first."""
        ok_mark = "✓ " if self._styler.unicode else "+ "
        failure_lines = [self._failure_line(sanitize(o.text)) for o in outcomes if not o.is_success]
        ok_lines = [[(ok_mark, "ok"), (sanitize(o.text), "ok")] for o in outcomes if o.is_success]
        if failure_lines:
            failure_lines.insert(0, [(f"{len(ok_lines)} of {len(outcomes)} succeeded:", "bold")])
        self._show_result([*failure_lines, *ok_lines], "error" if failure_lines else "information")

    def _failure_line(self, text: str) -> Line:
        return [("✗ " if self._styler.unicode else "x ", "bad"), (text, "bad")]

    def _show_refusal(self, message: str) -> None:
        """Show the daemon's refusal, and reopen the form for correction."""
        self._refusal_lines = [self._failure_line(sanitize(line)) for line in message.splitlines()]
        if not self._is_top_screen():
            self._notify_outcome(self._refusal_lines, "error")
            return
        self._state = "open"
        self._hidden_advanced = {}  # One of them may be the cause.
        self._set_enabled(True)
        self.query_one("#cancel", Button).label = "Cancel"
        self.reevaluate()
        self.set_focus(self._initial_focus_widget())

    def _show_result(self, lines: list[Line], severity: Literal["information", "error"]) -> None:
        if not self._is_top_screen():
            # A notification is not updated, so it must not show a countdown.
            if self._follow_up_lines():
                lines = [[("the summary (key 1) shows when the server may be stopped", "")], *lines]
            self._notify_outcome(lines, severity)
            return
        self._state = "done"
        self._hidden_advanced = {}
        for selector in ("#so", "#verb", "#do", ".field"):
            for widget in self.query(selector):
                widget.display = False
        self._result_lines = lines
        self.refresh_result()
        cancel_button = self.query_one("#cancel", Button)
        cancel_button.label = "Close"
        self.set_focus(cancel_button)

    def refresh_result(self) -> None:
        """Show the outcome with its current follow-up, if the form has been submitted."""
        if self._state != "done" or not self._is_fully_mounted():
            return
        follow_up = self._follow_up_lines()
        if follow_up:
            # The target's line has its state from before the command.
            self.query_one("#what").display = False
        footer_count = _OUTCOME_LINES_MAX - len(follow_up)
        self._show_lines("#verdict", [*self._result_lines[:footer_count], *follow_up])
        # Lines that do not fit in the footer go into the form's scrollable body.
        self._show_lines("#so", self._result_lines[footer_count:])
        self.call_after_refresh(self._fit_body)

    def _follow_up_lines(self) -> list[Line]:
        assert self.evaluation is not None
        return self._follow_up(self.evaluation)

    def _is_top_screen(self) -> bool:
        return self.is_attached and self.app.screen is self

    def _notify_outcome(self, lines: list[Line], severity: Literal["information", "error"]) -> None:
        text = self._styler.to_displayable("\n".join(map(text_of, lines[:_OUTCOME_LINES_MAX])))
        self.app.notify(text, title=self.form.title, severity=severity, timeout=15, markup=False)
