"""Steps a new controller through the recorded events. It decides the same, byte for byte.

This needs every event since the process began. For the other files of a journal, `retelling` gives
the changes of DNS.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from dnslb.decide.controller import Controller
from dnslb.decide.events import Action, Apply
from dnslb.journal.files import number_of
from dnslb.journal.input_codec import EventReader
from dnslb.journal.line_format import (
    AnyLine,
    Based,
    Damage,
    Logged,
    Output,
    Step,
    Unreadable,
    to_bytes,
)
from dnslb.journal.output_codec import OutputWriter
from dnslb.journal.reader import JournalFile, all_files, records
from dnslb.model.records import Plan

_PLANS_KEPT = 10_000


class Decided(NamedTuple):
    """Lines that followed from the event at ``wall``: as they were ``recorded``, and ``again``."""

    wall: float
    recorded: list[bytes]
    again: list[bytes]


class LeftOut(NamedTuple):
    """A file, or the rest of it, that cannot be replayed."""

    path: Path
    why: str


def replay(directory: Path) -> Iterator[Decided | LeftOut]:
    """All of a journal, in its order. Blocks."""
    process: _Process | None = None
    for file in all_files(directory):
        if file.began.first:
            process = _Process()
        elif process is None or not process.has_all_before(file):
            process = None
            yield LeftOut(file.path, "the journal lacks a part of what came before")
            continue
        try:
            yield from process.go_on(file)
        except Unreadable as error:
            process = None
            yield LeftOut(file.path, str(error))


def _is_decision(line: AnyLine) -> bool:
    """Whether the controller decided this, so that a replay has to give it again."""
    return isinstance(line, Output) and (not isinstance(line, Logged) or line.controller)


class _Process:
    """The controller of one process. Gets its files in their order."""

    def __init__(self) -> None:
        self._controller = Controller()
        self._outputs = OutputWriter()
        self._plans: dict[tuple[str, str], Plan] = {}
        self._number = 0

    def has_all_before(self, file: JournalFile) -> bool:
        return number_of(file.path) == self._number + 1 and not file.began.gap

    def go_on(self, file: JournalFile) -> Iterator[Decided]:
        """Raises `Unreadable`."""
        self._number = number_of(file.path)
        reader = EventReader(lambda zone, id_: self._plans[zone, id_])
        repeats = not file.began.first
        decided: Decided | None = None
        for line in records(file.path):
            if isinstance(line, Damage):
                raise Unreadable(line.why)
            event = reader.event(line)
            if repeats:
                repeats = not isinstance(line, Based)
            elif event is not None and isinstance(line, Step):
                if decided is not None:
                    yield decided
                actions = self._controller.step(event, line.at)
                self._remember_plans(actions)
                again = [to_bytes(one) for one in self._outputs.lines(actions)]
                decided = Decided(line.at.wall, [], again)
            elif decided is not None and _is_decision(line):
                decided.recorded.append(to_bytes(line))
        if decided is not None:
            # A process that was killed may have written only a part of its last step.
            yield decided._replace(again=decided.again[: len(decided.recorded)])

    def _remember_plans(self, actions: list[Action]) -> None:
        for action in actions:
            if isinstance(action, Apply):
                self._plans[action.plan.zone, action.plan.id] = action.plan
                if len(self._plans) > _PLANS_KEPT:
                    del self._plans[next(iter(self._plans))]
