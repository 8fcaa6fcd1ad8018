"""The base of forms that show the daemon's preview of their commands. No I/O.

The `actions` module fetches a preview for each choice that a form offers, and caches it in
`ViewModel.foretold`. Daemons up to 0.2.0 have no previews; every command then needs confirmation,
and none may go below `min-published`.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import product

from dnslb.api import messages
from dnslb.api.codec import encode, to_time
from dnslbctl.console.forms.base import (
    Form,
    FormEvaluation,
    Order,
    OverrideDuration,
    RowRequest,
    command_request,
    format_command_line,
    parse_duration,
)
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line, clock, sanitize

REASON_REQUIRED = "enter a reason; other operators will see it"
_LOADING_PREVIEW = "loading the preview"
UNKNOWN: messages.Preview = {
    "effects": [
        {"text": "no preview: this daemon cannot predict the command's effect", "warns": True}
    ],
    "forbids": None,
    "confirm": True,
    "left_out": [],
    "insist": [],
}
"""The placeholder preview that is shown if the daemon is too old to compute one."""


def warning_line(text: str) -> Line:
    return [("! ", "warn"), (text, "warn")]


def text_line(text: str, tone: str = "") -> Line:
    return [(text, tone)]


def describe_expiry(length: OverrideDuration, picture: ViewModel, then: str) -> list[Line]:
    """Describe when an override will expire; return nothing if its duration is invalid."""
    if length.wrong:
        return []
    if length.seconds is None:
        return [warning_line("no expiry: an alert fires if it is still active after an hour")]
    at = to_time(picture.now_s() + length.seconds)
    return [text_line(f"{then} at {clock(at, picture.at)}")]


def preview_cache_key(orders: Sequence[Order]) -> bytes:
    """Return the key under which `ViewModel.foretold` caches the preview of these commands."""
    return encode(orders)


def commands_per_choice(form: Form) -> Iterator[Sequence[Order]]:
    """Yield the commands for every combination of the form's choices."""
    options = [
        [value for value, _ in field.choices] if field.choices else [field.value]
        for field in form.fields
    ]
    names = [field.name for field in form.fields]
    for values in product(*options):
        if orders := form.preview_commands(dict(zip(names, values, strict=True))):
            yield orders


def _effect_line(effect: messages.Effect) -> Line:
    text, tone = sanitize(effect["text"]), "warn" if effect.get("warns") else ""
    if effect.get("lists"):
        return text_line(f"  {text}", "dim")
    if name := effect.get("name"):
        return [(sanitize(name), "bold"), (f"  {text}", tone)]
    return warning_line(text) if tone else text_line(text)


@dataclass(frozen=True)
class PreviewedForm(Form):
    """A form whose consequences come from the daemon's preview."""

    then: str = ""
    """The phrase that describes what happens when the override expires."""

    @abstractmethod
    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Order]:
        """Return the commands to preview, each with one subject and without reason or duration."""

    def describe_target(self, picture: ViewModel) -> tuple[Line, ...]:
        """Describe the current state of the form's target; if empty, `Form.what` is shown."""
        return ()

    def evaluate(self, values: Mapping[str, str], picture: ViewModel) -> FormEvaluation:
        orders = self.preview_commands(values)
        told = picture.foretold.get(preview_cache_key(orders))
        if told is None:
            return replace(
                self.build_request(values, orders, ()),
                lacks=_LOADING_PREVIEW,
                what=self.describe_target(picture),
            )
        done = [order for place, order in enumerate(orders) if place not in told["left_out"]]
        so, lacks = [*map(_effect_line, told["effects"])], ""
        if "for" in values:
            length = parse_duration(values["for"])
            lacks = length.wrong or ("" if values["reason"] else REASON_REQUIRED)
            so += describe_expiry(length, picture, self.then) if done else []
        forbids = sanitize(told["forbids"] or "")
        return replace(
            self.build_request(values, done or orders, [orders[place] for place in told["insist"]]),
            so=tuple(so),
            lacks=lacks,
            forbids=forbids,
            needs_confirmation=told["confirm"] and not forbids,
            what=self.describe_target(picture),
        )

    def build_request(
        self, values: Mapping[str, str], orders: Sequence[Order], insists: Sequence[Order]
    ) -> FormEvaluation:
        """Build the request to send, and the equivalent command line."""
        (order,) = orders
        part, verb = build_row_request(values, order, insist=order in insists)
        return FormEvaluation(verb, part.request)


def build_row_request(
    values: Mapping[str, str], order: Order, *, insist: bool
) -> tuple[RowRequest, str]:
    """Build the request for one command, and return it with the equivalent command line."""
    kind, subject, lb = order["kind"], order["subjects"][0], order.get("lb")
    reason, delete = values.get("reason"), order.get("delete", False)
    length = parse_duration(values["for"]) if "for" in values else OverrideDuration()
    request = command_request(
        kind,
        [subject],
        lb=lb,
        delete=delete,
        reason=reason,
        for_seconds=length.seconds,
        insist=insist,
    )
    words = [kind, subject, *(["--delete"] if delete else [])]
    options = {"for": length.text} if "for" in values else {}
    verb = format_command_line(*words, lb=lb, yes="" if insist else None, reason=reason, **options)
    return RowRequest((lb, subject), sanitize(subject), request), verb
