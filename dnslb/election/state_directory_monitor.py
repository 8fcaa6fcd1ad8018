"""Detects that the state directory has lost its content, and rewrites the state from memory.

A running instance has its whole state in memory, so it would otherwise keep working with files that
a restart would not find (`leadership.md` 3.12). Once a second, and before each command, the lock
and state files are compared with what this process last wrote:

- Removed, moved or replaced: lock the directory again and rewrite the state. A file that someone
  else put there is kept under another name.
- Not writable, or the file system is unmounted: raise a critical alert, reject operator commands,
  and keep retrying.
- Locked by another process: do the same, and also stop writing to DNS. If that process stores its
  own state, this one does not resume until it is restarted.

Nothing is ever written to the mount point of an unmounted file system.
"""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Protocol

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.election.interfaces import EventRecorder
from dnslb.election.state_directory import StateDirectory
from dnslb.errors import CommandRefused, LocalError
from dnslb.model.election.lease import Lease
from dnslb.net.clock import next_tick
from dnslb.ports import Alerts, Elector, PublishLease

CHECK_INTERVAL_S = 1.0
STATE_DIRECTORY_KIND = Kind.STATE_DIRECTORY
"""The alert kind for a lost state directory."""


class StateFiles(Protocol):
    """The operations that `StateDirectoryMonitor` needs on the files of a state store."""

    async def is_in_place(self) -> bool:
        """Return whether a restart would find the lock and the state as this process left them."""

    async def is_replaced(self) -> bool:
        """Return whether the state file exists, but differs from what this process stored."""

    async def rewrite(self) -> Path | None:
        """Rewrite the whole state if the files no longer contain it. Raises `LocalError`.

        Returns the path at which the previous file was saved, if there was one.
        """


class StateDirectoryMonitor:
    """Monitors the state directory, and restores its files if they are removed or replaced.

    ``restart_advice`` tells the operator how to preserve the state if dnslb has to be restarted.
    """

    def __init__(
        self,
        directory: StateDirectory,
        files: StateFiles,
        alerts: Alerts,
        record_event: EventRecorder,
        restart_advice: str,
    ) -> None:
        self._directory = directory
        self._files = files
        self._alerts = alerts
        self._record_event = record_event
        self._restart_advice = restart_advice
        self._lock = trio.Lock()
        self._problem: str | None = None
        self._has_given_up = False
        self.is_locked_by_other = False
        """Whether another process has locked the directory, so this one must not write to DNS."""
        self.on_lock_change: Callable[[], None] = lambda: None
        """Called when `is_locked_by_other` has changed."""

    @property
    def has_problem(self) -> bool:
        """Whether the directory is lost, and could not be repaired yet."""
        return self._problem is not None

    async def run(self) -> None:
        """Check the directory until cancelled."""
        while True:
            await trio.sleep_until(next_tick(CHECK_INTERVAL_S))
            await self.check_and_repair()

    async def require_durable(self) -> None:
        """Raise `CommandRefused` unless the next stored change would survive a restart."""
        await self.check_and_repair()
        if self._problem is not None:
            raise CommandRefused(f"command rejected, nothing was changed: {self._problem}")

    async def check_and_repair(self) -> None:
        """Check the directory now, and repair it if necessary."""
        async with self._lock:
            if self._has_given_up or (self._problem is None and await self._files.is_in_place()):
                return
            try:
                await self._repair()
            except LocalError as error:
                self._set_locked_by_other(self.is_locked_by_other or error.in_use)
                self._raise_alert(error)

    async def _repair(self) -> None:
        path = self._directory.path
        if self.is_locked_by_other and await self._files.is_replaced():
            self._has_given_up = True
            raise LocalError(
                "The other process has stored its own state in the directory.", in_use=True
            )
        await trio.to_thread.run_sync(self._directory.relock_if_lost)
        backup_path = await self._files.rewrite()
        self._problem = None
        self._alerts.clear(STATE_DIRECTORY_KIND, str(path))
        self._set_locked_by_other(False)
        text = (
            f"files in the state directory {path} were removed or replaced while dnslb was "
            "running; dnslb has restored its lock and the current state"
        )
        if backup_path is not None:
            text += f". dnslb found a different state file there and kept it as {backup_path}"
        self._record_event("state-store", text)

    def _set_locked_by_other(self, is_locked_by_other: bool) -> None:
        if is_locked_by_other != self.is_locked_by_other:
            self.is_locked_by_other = is_locked_by_other
            self.on_lock_change()

    def _raise_alert(self, error: LocalError) -> None:
        path = self._directory.path
        if self.is_locked_by_other:
            text = "and another process has locked it, so this instance has stopped writing to DNS"
            advice = "stop either this instance or the other process"
        else:
            text = (
                "and dnslb cannot write its state there. The state now exists only in memory, so "
                "a restart would lose it"
            )
            advice = f"make {path} available and writable again; dnslb then rewrites the state"
        if self._has_given_up:
            advice += "; this instance resumes writing only after a restart"
        self._problem = f"the state directory {path} was removed or replaced {text}. {error}"
        advice += f". If you must stop this instance before this is fixed, {self._restart_advice}"
        self._alerts.put("critical", STATE_DIRECTORY_KIND, str(path), self._problem, advice)


class DirectoryGuardedElector:
    """An elector wrapper that withholds the lease while another process has the state directory."""

    def __init__(self, elector: Elector, monitor: StateDirectoryMonitor) -> None:
        self._elector = elector
        self._monitor = monitor

    async def run(self, publish_lease: PublishLease) -> None:
        grant: Lease | None = None

        def publish(lease: Lease | None) -> None:
            nonlocal grant
            grant = lease
            publish_lease(None if self._monitor.is_locked_by_other else lease)

        # When the lease is restored, mark it as not a clean start: the process that locked our
        # directory may have written to DNS in the meantime.
        self._monitor.on_lock_change = lambda: publish(grant and replace(grant, clean_start=False))
        await self._elector.run(publish)

    async def resign(self, reason: str) -> None:
        await self._elector.resign(reason)
