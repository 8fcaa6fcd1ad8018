"""The base of forms that show the daemon's preview of their commands. No I/O.

The `actions` module fetches a preview for each choice that a form offers, and caches it in
`Picture.foretold`. Daemons up to 0.2.0 have no previews; every command then needs confirmation, and
none may go below `min-published`.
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
    Judgement,
    Length,
    Order,
    Part,
    command,
    length_of,
    verb_line,
)
from dnslbctl.output import Line, clock, plain
from dnslbctl.viewmodel import Picture

WHY = "enter a reason; other operators will see it"
_ASKED = "loading the preview"
UNKNOWN: messages.Preview = {
    "effects": [
        {"text": "no preview: this daemon cannot predict the command's effect", "warns": True}
    ],
    "forbids": None,
    "confirm": True,
    "left_out": [],
    "insist": [],
}
"""The preview used for a daemon that does not support previews."""


def warn(text: str) -> Line:
    return [("! ", "warn"), (text, "warn")]


def say(text: str, tone: str = "") -> Line:
    return [(text, tone)]


def ends(length: Length, picture: Picture, then: str) -> list[Line]:
    """Describe when an override will expire; return nothing if its duration is invalid."""
    if length.wrong:
        return []
    if length.seconds is None:
        return [warn("no expiry: after an hour it raises an alert until it is lifted")]
    at = to_time(picture.now_s() + length.seconds)
    return [say(f"{then} at {clock(at, picture.at)}")]


def key_of(orders: Sequence[Order]) -> bytes:
    """Return the key under which `Picture.foretold` caches the preview of these commands."""
    return encode(orders)


def choices(form: Form) -> Iterator[Sequence[Order]]:
    """Yield the commands for every combination of the form's choices."""
    options = [
        [value for value, _ in field.choices] if field.choices else [field.value]
        for field in form.fields
    ]
    names = [field.name for field in form.fields]
    for values in product(*options):
        if orders := form.orders(dict(zip(names, values, strict=True))):
            yield orders


def _line(effect: messages.Effect) -> Line:
    text, tone = plain(effect["text"]), "warn" if effect.get("warns") else ""
    if effect.get("lists"):
        return say(f"  {text}", "dim")
    if name := effect.get("name"):
        return [(plain(name), "bold"), (f"  {text}", tone)]
    return warn(text) if tone else say(text)


@dataclass(frozen=True)
class Foretold(Form):
    """A form whose consequences come from the daemon's preview."""

    then: str = ""
    """The phrase that describes what happens when the override expires."""

    @abstractmethod
    def orders(self, values: Mapping[str, str]) -> Sequence[Order]:
        """Return the commands to preview, each with one subject and without reason or duration."""

    def present(self, picture: Picture) -> tuple[Line, ...]:
        """Describe the current state of the form's target; if empty, `Form.what` is shown."""
        return ()

    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        orders = self.orders(values)
        told = picture.foretold.get(key_of(orders))
        if told is None:
            return replace(self.sent(values, orders, ()), lacks=_ASKED, what=self.present(picture))
        done = [order for place, order in enumerate(orders) if place not in told["left_out"]]
        so, lacks = [*map(_line, told["effects"])], ""
        if "for" in values:
            length = length_of(values["for"])
            lacks = length.wrong or ("" if values["reason"] else WHY)
            so += ends(length, picture, self.then) if done else []
        forbids = plain(told["forbids"] or "")
        return replace(
            self.sent(values, done or orders, [orders[place] for place in told["insist"]]),
            so=tuple(so),
            lacks=lacks,
            forbids=forbids,
            needs_confirmation=told["confirm"] and not forbids,
            what=self.present(picture),
        )

    def sent(
        self, values: Mapping[str, str], orders: Sequence[Order], insists: Sequence[Order]
    ) -> Judgement:
        """Build the request to send, and the equivalent command line."""
        (order,) = orders
        part, verb = to_part(values, order, insist=order in insists)
        return Judgement(verb, part.request)


def to_part(values: Mapping[str, str], order: Order, *, insist: bool) -> tuple[Part, str]:
    """Build the request for one command, and return it with the equivalent command line."""
    kind, subject, lb = order["kind"], order["subjects"][0], order.get("lb")
    reason, delete = values.get("reason"), order.get("delete", False)
    length = length_of(values["for"]) if "for" in values else Length()
    request = command(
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
    verb = verb_line(*words, lb=lb, yes="" if insist else None, reason=reason, **options)
    return Part((lb, subject), plain(subject), request), verb
