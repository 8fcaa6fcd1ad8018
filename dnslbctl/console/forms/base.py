"""The data model of forms: their fields, and the evaluation of the values entered. No I/O.

A form stays bound to the object that it was opened for. It is evaluated again after every key and
every update from the daemon. Risky commands need an explicit confirmation.
"""

import shlex
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from dnslb.api import messages
from dnslb.api.codec import to_time
from dnslbctl import cli
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line
from dnslbctl.text.start_time import parse_start_wall

COMMAND_TIMEOUT_S = 30.0
"""Seconds that the daemon may wait for a command to take effect before it replies."""
Command = messages.CommandRequest
CONFIRM = "confirm"
"""The name of the field that confirms a risky command."""
ADVANCED = "advanced"
"""The key that a form's values have once the user has asked for its advanced fields."""


@dataclass(frozen=True, slots=True)
class Field:
    """One input field of a form."""

    name: str
    label: str
    value: str = ""
    hint: str = ""
    choices: tuple[tuple[str, str], ...] = ()
    """The (value, label) options; empty for a free-text field.

    If `value` is not among them, the user must choose one. That is the rule wherever an option can
    resolve a critical alert, or leave a failed address in DNS.
    """
    skips_focus: bool = False
    """Whether the default is nearly always right, so that the initial focus skips this field."""
    is_advanced: bool = False
    """Whether the field is hidden until the user asks for it."""
    is_costly: bool = False
    """Whether only the selected option is previewed, because another may cover many names."""
    shares_row: bool = False
    """Whether it is shown beside the field before it, to leave room for the form's warnings."""


@dataclass(frozen=True, slots=True)
class FormRequest:
    """A POST request to the control API. `target` is the path after the API's prefix."""

    target: str
    body: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class RowRequest:
    """One of several requests that a form sends, each for one row."""

    name: str
    """The row's display name, used in error messages."""
    request: FormRequest


@dataclass(frozen=True, slots=True)
class FormEvaluation:
    """The result of evaluating a form's values against the daemon's current state.

    The submit button is disabled while `input_error` or `blocker` is set.
    """

    cli_line: str
    """The equivalent `dnslbctl` command line."""
    request: FormRequest
    effects: tuple[Line, ...] = ()
    """The predicted consequences."""
    input_error: str = ""
    """A message that asks the user to fill in or correct a field; "" if all input is valid."""
    blocker: str = ""
    """The reason why the command cannot be run at all."""
    needs_confirmation: bool = False
    """Whether the command is risky, so that the user must confirm it with "y"."""
    hidden_names: frozenset[str] = frozenset()
    """The fields to hide, because other values make them irrelevant."""
    target: tuple[Line, ...] = ()
    """The current state of the form's target; if empty, `Form.target` is shown."""
    wait_s: float = COMMAND_TIMEOUT_S
    parts: tuple[RowRequest, ...] = ()
    """The requests to send instead of `request`, if the form applies to several rows."""


@dataclass(frozen=True)
class Form(ABC):
    """The base class of forms. Subclasses store their target and implement `evaluate`."""

    needs_leader: ClassVar[bool] = True
    """Whether only the leader can run the command."""
    title: str
    target: tuple[Line, ...] = ()
    """The description of the form's target, shown above the fields."""
    fields: tuple[Field, ...] = ()
    submit_label: str = "Submit"
    is_risky: bool = False
    """Whether the form gets a warning frame."""

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        """Return the commands that the daemon should preview for these values."""
        return ()

    def describe_target(self, model: ViewModel) -> tuple[Line, ...]:
        """Describe the current state of the form's target; if empty, `Form.target` is shown."""
        return ()

    def evaluate_input(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        """Evaluate the values, or ask for a choice that the user has not made yet."""
        for field in self.fields:
            if field.choices and values[field.name] not in dict(field.choices):
                hint = f"choose the {field.label} with the arrow keys"
                target = self.describe_target(model)
                return FormEvaluation("", FormRequest("", {}), input_error=hint, target=target)
        return self.evaluate(values, model)

    @abstractmethod
    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        """Evaluate the entered values, with every choice made, against the daemon's state."""


@dataclass(frozen=True, slots=True)
class OverrideDuration:
    """The parsed duration of an override."""

    seconds: float | None = None
    """The duration, or None for no expiry."""
    error: str = ""
    """The error message, if the input is invalid."""
    text: str = ""


def parse_duration(text: str) -> OverrideDuration:
    """Parse a duration such as `30m`, `2h` or `forever`. Empty input is an error, not `forever`."""
    if text == cli.FOREVER:
        return OverrideDuration(text=text)
    if not text:
        return OverrideDuration(error="enter a duration, such as 30m, 2h or forever")
    try:
        return OverrideDuration(cli.parse_duration_s(text), text=text)
    except ValueError:
        return OverrideDuration(
            error=f"invalid duration '{text}'; examples: 30m, 2h, 1h30m, 7d, forever"
        )


@dataclass(frozen=True, slots=True)
class StartTime:
    """The parsed start of a command."""

    wall: float | None = None
    """When the command starts, or None for at once."""
    error: str = ""
    """The error message, if the input is invalid."""

    @property
    def text(self) -> str:
        """The value for ``--at`` and ``starts_at``, or "" for at once."""
        return "" if self.wall is None else to_time(self.wall)


def parse_start(text: str, now_wall: float) -> StartTime:
    """Parse a time as ``--at`` does. Empty input means now."""
    if text.lower() in ("", "now"):
        return StartTime()
    try:
        start_wall = parse_start_wall(text, now_wall, is_local=False)
    except ValueError as error:
        return StartTime(error=str(error))
    if start_wall < now_wall - messages.START_GRACE_S:
        return StartTime(error="the start time is in the past")
    return StartTime(start_wall if start_wall > now_wall else None)


def command_request(kind: str, subjects: list[str], **args: object) -> FormRequest:
    """Build a request to `/commands`, omitting options that are None or False."""
    fields = {key: value for key, value in args.items() if value is not None and value is not False}
    body = {"kind": kind, "subjects": subjects, "timeout": COMMAND_TIMEOUT_S, **fields}
    return FormRequest("/commands", body)


def format_command_line(*args: str, **options: str | None) -> str:
    """Format a shell-quoted `dnslbctl` command line, with `--lb` and `--yes` before the command."""
    prefix = ["dnslbctl"]
    if args[0] == "raft":
        args = ("raft", args[1].replace("_", "-"), *args[2:])
    if (lb := options.pop("lb", None)) is not None:
        prefix += ["--lb", lb]
    if options.pop("yes", None) is not None:
        prefix.append("--yes")
    suffix: list[str] = []
    for name, value in options.items():
        if value is not None:
            suffix += [f"--{name}", value or "..."]
    return " ".join(shlex.quote(arg) if arg != "..." else arg for arg in (*prefix, *args, *suffix))
