"""A form as a value: its fields, and what would follow from what was typed so far; pure.

A form stays about the thing that it was opened for, and is judged again at every key and every
change of the picture. What lowers safety has to be typed, not clicked.
"""

from __future__ import annotations

import shlex
from abc import ABC, abstractmethod
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from dnslb.api import messages
from dnslbctl import cli
from dnslbctl.output import Line
from dnslbctl.viewmodel import Picture

COMMAND_S = 30.0
Order = messages.CommandRequest
CONFIRM = "confirm"
"""The name of the field in which is typed what lowers safety."""


@dataclass(frozen=True, slots=True)
class Field:
    """``choices``: (value, label) to choose from; without any it is written freely. ``settled``:
    right as it is for nearly everybody, so nobody begins there."""

    name: str
    label: str
    value: str = ""
    hint: str = ""
    choices: tuple[tuple[str, str], ...] = ()
    settled: bool = False


@dataclass(frozen=True, slots=True)
class Request:
    """One POST: ``target`` below the API's prefix."""

    target: str
    body: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class Part:
    """One of several orders of a form. ``about``: the key of its row; ``name``: what people call
    it."""

    about: Hashable
    name: str
    request: Request


@dataclass(frozen=True, slots=True)
class Judgement:
    """What a form says about the present and the values typed so far.

    ``so``: the consequences. ``lacks``: what is still to be typed; ``forbids``: why it cannot be
    done at all. Either keeps the button off. ``typed``: what has to be typed to confirm it; "":
    nothing. ``verb``: the same by the command line. ``unused``: fields that mean nothing beside
    what the others say; they are hidden. ``what``: how that is now which the form is about; empty:
    as the form has it. ``parts``: sent in place of ``request``.
    """

    verb: str
    request: Request
    so: tuple[Line, ...] = ()
    lacks: str = ""
    forbids: str = ""
    typed: str = ""
    unused: frozenset[str] = frozenset()
    what: tuple[Line, ...] = ()
    wait_s: float = COMMAND_S
    parts: tuple[Part, ...] = ()


@dataclass(frozen=True)
class Form(ABC):
    """``danger``: whether its frame warns. ``needs_leader``: whether only the leader can carry it
    out. Heirs judge, and may keep what they are about."""

    needs_leader: ClassVar[bool] = True
    title: str
    what: tuple[Line, ...] = ()
    fields: tuple[Field, ...] = ()
    button: str = "Do it"
    danger: bool = False

    def orders(self, values: Mapping[str, str]) -> Sequence[Order]:
        """Of which the daemon is asked beforehand what they would do."""
        return ()

    @abstractmethod
    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        """What follows from ``values``, by the newest picture."""


@dataclass(frozen=True, slots=True)
class Length:
    """How long an order holds: ``seconds`` None without end; ``wrong``: why it is none."""

    seconds: float | None = None
    wrong: str = ""
    text: str = ""


def length_of(text: str) -> Length:
    """Reads ``30m``, ``2h`` or ``forever``. An empty field is a slip, not an order without end."""
    if text == cli.FOREVER:
        return Length(text=text)
    if not text:
        return Length(wrong="say for how long: 30m, 2h, forever")
    try:
        return Length(cli.duration_s(text), text=text)
    except ValueError:
        return Length(wrong=f"{text} is no duration: 30m, 2h, 1h30m, 7d, forever")


def command(kind: str, subjects: list[str], **more: object) -> Request:
    """A request to ``/commands``; what is None or False is left out."""
    kept = {key: value for key, value in more.items() if value is not None and value is not False}
    body = {"kind": kind, "subjects": subjects, "timeout": COMMAND_S, **kept}
    return Request("/commands", body)


def verb_line(*words: str, **options: str | None) -> str:
    """The command line that does the same, to be copied: ``lb`` and ``yes`` stand in front."""
    front = ["dnslbctl"]
    if (lb := options.pop("lb", None)) is not None:
        front += ["--lb", lb]
    if options.pop("yes", None) is not None:
        front.append("--yes")
    back = [
        word
        for name, value in options.items()
        if value is not None
        for word in (f"--{name}", value or "...")
    ]
    return " ".join(
        shlex.quote(word) if word != "..." else word for word in (*front, *words, *back)
    )
