"""Restores a running Raft member's database if its directory is lost.

`dnslb.election.state_directory_monitor` detects the loss.
"""

import contextlib
from pathlib import Path

import trio

from dnslb.election.raft.elector import RaftElector
from dnslb.election.raft.node import RaftNode
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.election.state_directory import StateDirectory
from dnslb.election.state_directory_monitor import CHECK_INTERVAL_S, StateDirectoryMonitor
from dnslb.errors import CommandRefused
from dnslb.net.clock import next_tick

RESTART_ADVICE = (
    "first back up the state with dnslbctl raft snapshot save FILE. A member that restarts "
    "with an empty directory must be removed from its cluster and added again"
)


class MemberFiles:
    """Implements `dnslb.election.state_directory_monitor.StateFiles` for a Raft member's database.

    Until the files are rewritten, the member keeps using the database that it has open. That is
    safe: a restart finds either that complete database or none, and an empty directory is never
    accepted as this member (`leadership.md` 5.2). Like all database access, the rewrite runs on the
    event loop, so nothing changes during the copy.
    """

    def __init__(self, directory: StateDirectory, store: SqliteStore, node: RaftNode) -> None:
        self._directory = directory
        self._store = store
        self._node = node

    async def is_in_place(self) -> bool:
        return self._directory.is_locked() and self._store.is_in_place()

    async def is_replaced(self) -> bool:
        return self._store.is_replaced()

    async def rewrite(self) -> Path | None:
        if self._store.is_in_place():
            return None
        log = self._node.member.log
        backup_path = self._store.rewrite(log.hard_state, tuple(log.entries), log.snapshot)
        # If the directory was moved away, it is now a stale copy. Announce a new run id, so that
        # the other members reject any process that is started on that copy.
        self._node.renew_run_id()
        return backup_path

    async def reserve(self, growth_bytes: int) -> None:
        """Implement `dnslb.election.failover_space.GrowingStore`."""
        snapshot = self._node.member.log.snapshot
        snapshot_bytes = 0 if snapshot is None else len(snapshot.state)
        for _ in self._store.reserve(growth_bytes, snapshot_bytes):
            await trio.lowlevel.checkpoint()


async def hand_over_on_directory_conflict(
    monitor: StateDirectoryMonitor, node: RaftNode, elector: RaftElector
) -> None:
    """Transfer the leadership whenever another process has locked our state directory.

    Runs forever.
    """
    while True:
        await trio.sleep_until(next_tick(CHECK_INTERVAL_S))
        if monitor.is_locked_by_other and node.member.role == "leader":
            # If no member can take over, the state directory alert stays active and the loop
            # retries.
            with contextlib.suppress(CommandRefused):
                await elector.hand_over(None)
