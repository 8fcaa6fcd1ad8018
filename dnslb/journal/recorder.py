"""Records what the controller is told and what it decides, while it works.

No decision waits for the journal. Steps are only queued at first; a task of its own turns them into
lines, a millisecond at a time, and a thread writes them. If the disk hangs or is full, the
journal has a gap and an alert says so.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Generator, Iterator
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.decide.controller import Controller
from dnslb.decide.events import Action, Event
from dnslb.journal.files import JournalFiles
from dnslb.journal.line_format import FORMAT, Began, Line, to_bytes
from dnslb.journal.output_codec import logged
from dnslb.journal.queries import Past
from dnslb.journal.transcript import Transcript
from dnslb.model.instant import Now
from dnslb.model.status import LogEntry, Status
from dnslb.net.clock import Clock, mono_s
from dnslb.ports import Alerts

log = logging.getLogger(__name__)

WAITING_MAX = 20_000
"""Steps that wait to be written. If there are more, all of them are dropped."""
WRITE_EVERY_S = 0.2
_IDLE_S = 1.0
"""While nothing happens: between two looks at the clock, and at whether a sync is due."""
SYNC_EVERY_S = 5.0
"""More would slow down the disk for the state of dnslb, which decisions wait for."""
TURN_S = 0.001
RETRY_S = 60.0
FILE_BYTES_MIN = 4 << 20
FILE_BYTES_FACTOR = 4
"""A file repeats what was known when it began. It ends when it has this many times as much."""
LAST_S_MAX = 1.0
JUMP_S_MIN = 1.0


class _Step(NamedTuple):
    event: Event
    now: Now
    actions: list[Action]


class RecordedController:
    """A controller whose passes are recorded; ``recorder`` None: they are not."""

    def __init__(self, controller: Controller, recorder: Recorder | None) -> None:
        self._controller = controller
        self._recorder = recorder

    @property
    def status(self) -> Status | None:
        return self._controller.status

    def work(self, event: Event, now: Now) -> Generator[None, None, list[Action]]:
        actions = yield from self._controller.work(event, now)
        if self._recorder is not None:
            self._recorder.record(event, now, actions)
        return actions

    def deadline(self) -> float | None:
        return self._controller.deadline()


class Recorder:
    def __init__(
        self,
        directory: Path,
        bytes_max: int,
        age_s_max: float,
        *,
        instance: str,
        version: str,
        clock: Clock,
        alerts: Alerts,
    ) -> None:
        self._directory = directory
        self.past = Past(directory)
        self._files = JournalFiles(directory, bytes_max, age_s_max)
        self._instance = instance
        self._version = version
        self._clock = clock
        self._alerts = alerts
        self._run_id = ""
        self._waiting: deque[_Step | LogEntry] = deque()
        self._filled = trio.Event()
        self._has_gap = False
        self._offset_s = 0.0
        self._transcript = Transcript()
        self._written = 0
        self._synced_mono = clock.now().mono
        self._written_wall = clock.now().wall
        self._file_bytes_max = 0

    def record(self, event: Event, now: Now, actions: list[Action]) -> None:
        """Does not wait."""
        self._put(_Step(event, now, actions))

    def note(self, entry: LogEntry) -> None:
        """An entry of the event log that does not come from the controller."""
        self._put(entry)

    def _put(self, item: _Step | LogEntry) -> None:
        self._waiting.append(item)
        self._filled.set()
        if len(self._waiting) >= WAITING_MAX:
            self._drop_waiting()

    def _drop_waiting(self) -> None:
        """Leaves a gap. What still counts of it is repeated in the next file."""
        self._has_gap = True
        while self._waiting:
            item = self._waiting.popleft()
            if isinstance(item, _Step):
                self._transcript.skip(*item)

    async def run(self) -> None:
        """Works until cancelled, then writes what is left."""
        now = self._clock.now()
        self._run_id = f"{self._instance}@{now.wall:.3f}"
        self._offset_s = now.wall - now.mono
        first = True
        while True:
            try:
                await self._begin(first=first)
                self._alerts.clear("journal")
                self.past.unwritten_since_wall = None
                await self._write_on()
            except Exception as error:  # noqa: BLE001 - the journal must never end the daemon
                self._tell(error)
                self.past.unwritten_since_wall = self._written_wall
                await trio.sleep(RETRY_S)
                self._drop_waiting()
            first = False

    def _tell(self, error: Exception) -> None:
        why = (error.strerror if isinstance(error, OSError) else None) or str(error)
        if not isinstance(error, OSError):
            log.error("writing the journal failed because of a bug in dnslb", exc_info=error)
        self._alerts.put(
            "warning",
            "journal",
            str(self._directory),
            f"the journal cannot be written, so this time will be missing from it: {why}",
            "check the disk space and permissions there; dnslb retries every minute, and recreates "
            "the directory if it is missing",
        )

    async def _begin(self, *, first: bool) -> None:
        now, jumped_s = self._clock.now(), 0.0 if first else self._jumped_s()
        wall = 0.0 if jumped_s else now.wall
        await trio.to_thread.run_sync(self._files.begin, wall, abandon_on_cancel=True)
        began = Began(
            FORMAT,
            self._run_id,
            self._instance,
            self._version,
            now.wall,
            first,
            self._has_gap,
            jumped_s,
        )
        self._offset_s = now.wall - now.mono
        self._has_gap = False
        lines = [began] if first else chain([began], self._transcript.repeat())
        data = await self._encoded(iter(lines))
        self._written = len(data)
        self._file_bytes_max = max(FILE_BYTES_MIN, FILE_BYTES_FACTOR * len(data))
        await self._append(data)

    async def _write_on(self) -> None:
        """Until this file has its size, or something was dropped."""
        try:
            while self._written < self._file_bytes_max and not (self._has_gap or self._jumped_s()):
                await trio.sleep(WRITE_EVERY_S)
                now = self._clock.now()
                data = await self._encoded(self._lines())
                if data:
                    await self._append(data)
                self._written_wall = now.wall
                if now.mono >= self._synced_mono + SYNC_EVERY_S:
                    self._synced_mono = now.mono
                    await trio.to_thread.run_sync(self._files.sync, abandon_on_cancel=True)
                if not self._waiting:
                    self._filled = trio.Event()
                    with trio.move_on_after(_IDLE_S):
                        await self._filled.wait()
        except trio.Cancelled:
            with trio.move_on_after(LAST_S_MAX, shield=True):
                await self._append(await self._encoded(self._lines()))
            raise

    def _jumped_s(self) -> float:
        """How far the wall clock was set since this file began. Files are found by it."""
        now = self._clock.now()
        jumped_s = now.wall - now.mono - self._offset_s
        return jumped_s if abs(jumped_s) >= JUMP_S_MIN else 0.0

    async def _append(self, data: bytes) -> None:
        self._files.put(data)
        self._written += len(data)
        await trio.to_thread.run_sync(self._files.flush, abandon_on_cancel=True)

    async def _encoded(self, lines: Iterator[Line]) -> bytes:
        """Lets other tasks run after each millisecond. Not cancelled halfway, since the lines of a
        step belong together."""
        parts: list[bytes] = []
        with trio.CancelScope(shield=True):
            turn_ends = mono_s() + TURN_S
            for line in lines:
                parts += (to_bytes(line), b"\n")
                if mono_s() >= turn_ends:
                    await trio.lowlevel.checkpoint()
                    turn_ends = mono_s() + TURN_S
        return b"".join(parts)

    def _lines(self) -> Iterator[Line]:
        while self._waiting:
            item = self._waiting.popleft()
            if isinstance(item, LogEntry):
                yield logged(item, controller=False)
            else:
                yield from self._transcript.lines(*item)
