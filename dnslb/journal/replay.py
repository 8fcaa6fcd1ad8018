"""Replays recorded events through a new controller, which must reproduce the same decisions.

An exact replay needs every event since the process started. For incomplete journals, `what_if` can
still simulate the DNS changes.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from dnslb.decide.controller import Controller
from dnslb.decide.events_and_actions import Action, ApplyPlan
from dnslb.journal.codec.input_codec import EventDecoder
from dnslb.journal.codec.line_format import (
    AnyLine,
    CorruptionMarker,
    InputLine,
    LogEntryLine,
    OutputLine,
    SnapshotEndLine,
    UnreadableLine,
    to_bytes,
)
from dnslb.journal.codec.output_codec import OutputWriter
from dnslb.journal.files import file_number
from dnslb.journal.reader import JournalFile, read_lines, readable_files
from dnslb.model.dns.records import Plan

_CACHED_PLANS_MAX = 10_000


class ReplayedStep(NamedTuple):
    """The ``recorded`` and replayed (``actual``) output lines of the event at ``wall``."""

    wall: float
    recorded: list[bytes]
    actual: list[bytes]


class SkippedFile(NamedTuple):
    """A journal file, or the rest of one, that cannot be replayed, and the reason."""

    path: Path
    reason: str


def replay_journal(directory: Path) -> Iterator[ReplayedStep | SkippedFile]:
    """Replay a whole journal and yield the result of each step. Uses blocking file I/O."""
    process_replay: _ProcessReplay | None = None
    for file in readable_files(directory):
        if file.header.first:
            process_replay = _ProcessReplay()
        elif process_replay is None or not process_replay.is_next_file(file):
            process_replay = None
            reason = "this file continues an earlier one that is missing, incomplete or unreadable"
            yield SkippedFile(file.path, reason)
            continue
        try:
            yield from process_replay.replay_file(file)
        except UnreadableLine as error:
            process_replay = None
            yield SkippedFile(file.path, str(error))


def _is_decision(line: AnyLine) -> bool:
    """Return whether the line is controller output that a replay must reproduce."""
    return isinstance(line, OutputLine) and (not isinstance(line, LogEntryLine) or line.controller)


class _ProcessReplay:
    """Replays the journal files of one process, in order, through one controller."""

    def __init__(self) -> None:
        self._controller = Controller()
        self._output_writer = OutputWriter()
        self._plans_by_key: dict[tuple[str, str], Plan] = {}
        self._file_number = 0

    def is_next_file(self, file: JournalFile) -> bool:
        return file_number(file.path) == self._file_number + 1 and not file.header.gap

    def replay_file(self, file: JournalFile) -> Iterator[ReplayedStep]:
        """Replay the process's next file and yield each step's result. Raises `UnreadableLine`."""
        self._file_number = file_number(file.path)
        reader = EventDecoder(lambda zone, plan_id: self._plans_by_key[zone, plan_id])
        is_in_snapshot = not file.header.first
        pending_step: ReplayedStep | None = None
        for line in read_lines(file.path):
            if isinstance(line, CorruptionMarker):
                raise UnreadableLine(line.why)
            event = reader.decode(line)
            if is_in_snapshot:
                is_in_snapshot = not isinstance(line, SnapshotEndLine)
            elif event is not None and isinstance(line, InputLine):
                if pending_step is not None:
                    yield pending_step
                actions = self._controller.step(event, line.at)
                self._remember_plans(actions)
                replayed_lines = [to_bytes(output) for output in self._output_writer.lines(actions)]
                pending_step = ReplayedStep(line.at.wall, [], replayed_lines)
            elif pending_step is not None and _is_decision(line):
                pending_step.recorded.append(to_bytes(line))
        if pending_step is not None:
            # A process that was killed may have recorded only part of its last step.
            yield pending_step._replace(actual=pending_step.actual[: len(pending_step.recorded)])

    def _remember_plans(self, actions: list[Action]) -> None:
        for action in actions:
            if isinstance(action, ApplyPlan):
                self._plans_by_key[action.plan.zone, action.plan.id] = action.plan
                if len(self._plans_by_key) > _CACHED_PLANS_MAX:
                    del self._plans_by_key[next(iter(self._plans_by_key))]
