"""Detects that this instance keeps crashing, from a file that records its unclean starts.

A process that runs for seconds outlasts no hold-down, so nothing else that it finds would page.
"""

import json
import logging
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.decide.status.explanations import format_time
from dnslb.election.singleton import SlotFile
from dnslb.net.clock import Clock
from dnslb.ports import Alerts

LOOP_STARTS_MIN = 3
"""This many unclean starts within `LOOP_WINDOW_S` are a crash loop."""
LOOP_WINDOW_S = 600.0
"""A crash loop ends when one process has run for this long."""
PROBATION_S = 60.0
"""How long a process must run after an unclean start before it counts as stable."""
_NEXT_STEP = (
    "find the cause, such as a memory limit, with journalctl -u dnslb or kubectl describe pod; "
    "the alert resolves after ten minutes without a restart"
)

# Logger names are public, so this one does not follow the path of the module.
log = logging.getLogger("dnslb.daemon.alerting.crash_loop")


class StartRecord(NamedTuple):
    """The content of the file. The field names are its JSON keys."""

    is_running: bool = False
    """Whether the last process had not been asked to stop."""
    unclean_walls: tuple[float, ...] = ()
    """The times of the recent unclean starts; in a crash loop, the first two and the latest."""

    @property
    def is_looping(self) -> bool:
        return len(self.unclean_walls) >= LOOP_STARTS_MIN

    def after_start(self, now_wall: float) -> StartRecord:
        """Return the record for a process that starts now."""
        walls = self.unclean_walls
        if not self.is_looping:
            walls = tuple(wall for wall in walls if abs(now_wall - wall) <= LOOP_WINDOW_S)
        if self.is_running:
            walls = (*walls[: LOOP_STARTS_MIN - 1], now_wall)
        return StartRecord(is_running=True, unclean_walls=walls)


class CrashLoopDetector:
    """Records this process's start and stop in the file at ``path``, and raises the alert."""

    def __init__(self, path: Path, instance_id: str, clock: Clock, alerts: Alerts) -> None:
        self._path = path
        self._file = SlotFile(path)
        self._instance_id = instance_id
        self._clock = clock
        self._alerts = alerts
        self.is_stable = False
        """Whether this process had a clean start, or has run for `PROBATION_S`."""
        self.has_persistent_files = False
        """Whether the file has outlasted an earlier process, and can still be written."""

    async def run(self, stop_requested: trio.Event, *, is_retry: bool = False) -> None:
        """Record the start, and return once the request to stop has been recorded too.

        A start that the same process repeats (``is_retry``) is not counted as unclean.
        """
        started = self._clock.now()
        previous_record = await self._load()
        self.is_stable = not (previous_record.is_running or is_retry)
        if is_retry:
            previous_record = previous_record._replace(is_running=False)
        record = previous_record.after_start(started.wall)
        if record.is_looping:
            self._raise_alert(record)
        await self._store(record)
        if await _runs_until(started.mono + PROBATION_S, stop_requested):
            self.is_stable = True
        if record.is_looping and await _runs_until(started.mono + LOOP_WINDOW_S, stop_requested):
            self._alerts.clear(Kind.CRASH_LOOP)
            record = StartRecord(is_running=True)
            await self._store(record)
        await stop_requested.wait()
        await self._store(record._replace(is_running=False))

    def _raise_alert(self, record: StartRecord) -> None:
        message = (
            f"{self._instance_id} has restarted after a crash or a kill at least {LOOP_STARTS_MIN} "
            f"times since {format_time(record.unclean_walls[0])}, so it may not run long enough to "
            "fail over or to report other alerts"
        )
        self._alerts.put("critical", Kind.CRASH_LOOP, self._instance_id, message, _NEXT_STEP)

    async def _load(self) -> StartRecord:
        try:
            # A hung mount must not keep the process from shutting down.
            data = await trio.to_thread.run_sync(self._file.read, abandon_on_cancel=True)
            if data is None:
                return StartRecord()
            fields = json.loads(data)
            walls = tuple(float(wall) for wall in fields["unclean_walls"])
            self.has_persistent_files = True
            return StartRecord(bool(fields["is_running"]), walls)
        except (OSError, ValueError, KeyError, TypeError) as error:
            log.warning("cannot read %s, so earlier crashes are not counted: %s", self._path, error)
            return StartRecord()

    async def _store(self, record: StartRecord) -> None:
        data = json.dumps(record._asdict()).encode()
        try:
            await trio.to_thread.run_sync(self._file.write, data, abandon_on_cancel=True)
        except OSError as error:
            self.has_persistent_files = False
            log.warning("cannot write %s, so crashes may be miscounted: %s", self._path, error)


async def _runs_until(deadline_mono: float, stop_requested: trio.Event) -> bool:
    """Wait for a deadline, and return whether it came before the request to stop."""
    with trio.move_on_at(deadline_mono):
        await stop_requested.wait()
    return not stop_requested.is_set()
