"""Converts the replicated state of an earlier release, and keeps that for a rollback.

The first leader of this release commits the conversion before any other change (`leadership.md`
5.10). Members of releases up to 0.12.0 could have different rows in some tables, so that command
then carries the leader's whole state. Otherwise it is empty, and only marks the point of the copy.

No member takes a snapshot until that command is committed, because the earlier release may run the
member again, and could not read it.
"""

import logging
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.election.raft.node import RaftNode
from dnslb.election.raft.storage.command_codec import ReplicatedChange
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine, RollbackState
from dnslb.election.singleton import write_rollback_file
from dnslb.election.state_codec import FORMAT_VERSION, ROLLBACK_NAME
from dnslb.errors import StoreError
from dnslb.ports import Alerts

log = logging.getLogger(__name__)

ROLLBACK_SNAPSHOT_NAME = f"{ROLLBACK_NAME}.snapshot"
_RETRY_S = 5.0

type Commit = Callable[[tuple[ReplicatedChange, ...]], Awaitable[object]]


class _SnapshotNotWritten(StoreError):
    """The rollback snapshot cannot be written to ``path``."""

    def __init__(self, message: str, path: Path) -> None:
        super().__init__(message)
        self.path = path


class StateConverter:
    """Commits the conversion as the leader, and writes the rollback snapshot on every member.

    ``directory`` is the member's Raft directory, or None if nothing may be written there. A leader
    that cannot write the snapshot can store no change, so it raises a critical alert.
    """

    def __init__(
        self,
        node: RaftNode,
        machine: ReplicatedStateMachine,
        directory: Path | None,
        commit: Commit,
        alerts: Alerts,
    ) -> None:
        self._node = node
        self._machine = machine
        self._directory = directory
        self._commit = commit
        self._alerts = alerts
        self._alert_subject: str | None = None
        self._lock = trio.Lock()
        self._wakeup = trio.lowlevel.ParkingLot()

    @property
    def _must_convert(self) -> bool:
        return not self._machine.is_converted and self._node.member.is_ready

    def after_event(self) -> None:
        if self._must_convert or self._machine.replaced_state is not None:
            self._wakeup.unpark_all()

    async def run(self) -> None:
        while True:
            if self._machine.replaced_state is not None:
                await self._keep_replaced_state()
            elif self._must_convert:
                try:
                    await self.convert()
                except _SnapshotNotWritten as error:
                    self._raise_alert(error)
                    await trio.sleep(_RETRY_S)
                except StoreError as error:
                    log.warning("cannot convert the replicated state; will retry: %s", error)
                    await trio.sleep(_RETRY_S)
            else:
                self._clear_alert()
                await self._wakeup.park()

    def _raise_alert(self, error: _SnapshotNotWritten) -> None:
        self._alert_subject = str(error.path)
        message = f"the leader cannot convert the state, so it does not update DNS. {error}"
        advice = (
            "free disk space, repair the disk, or make another member the leader; dnslb retries "
            f"every {_RETRY_S:g} s"
        )
        self._alerts.put("critical", Kind.STATE_DIRECTORY, self._alert_subject, message, advice)

    def _clear_alert(self) -> None:
        if self._alert_subject is not None:
            self._alerts.clear(Kind.STATE_DIRECTORY, self._alert_subject)
            self._alert_subject = None

    async def convert(self) -> None:
        """Commit the conversion, unless that is done. Raises `StoreError`."""
        if self._machine.is_converted:
            return
        async with self._lock:
            if (earlier := self._machine.earlier_state) is None:
                return
            if not self._node.member.is_ready:
                raise StoreError("This member is not the leader, so nothing was changed.")
            await self._write_snapshot(earlier)
            await self._commit(self._machine.conversion)

    async def _keep_replaced_state(self) -> None:
        async with self._lock:
            earlier, self._machine.replaced_state = self._machine.replaced_state, None
            assert earlier is not None
            try:
                path = await self._write_snapshot(earlier)
            except StoreError as error:
                log.warning("for a rollback, use the snapshot of another member: %s", error)
                return
        if path is not None:
            log.info("the state has format %d; %s has it as it was before", FORMAT_VERSION, path)

    async def _write_snapshot(self, earlier: RollbackState) -> Path | None:
        if self._directory is None:
            return None
        path = self._directory / ROLLBACK_SNAPSHOT_NAME
        now_wall = self._node.clock.now().wall
        data = await trio.to_thread.run_sync(earlier.to_snapshot, now_wall)
        try:
            await trio.to_thread.run_sync(write_rollback_file, path, data)
        except StoreError as error:
            raise _SnapshotNotWritten(str(error), path) from error
        return path
