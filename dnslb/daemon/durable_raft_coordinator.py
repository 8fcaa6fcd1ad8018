"""Adds to a Raft member the watch on its directory, and snapshots that a quorum confirms."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import trio

from dnslb.config.config import Config
from dnslb.control.handlers import Handlers
from dnslb.daemon.raft_coordinator import RaftCoordinator
from dnslb.election.raft.backup import take_backup
from dnslb.election.raft.directory import RESTART_ADVICE, MemberFiles, hand_over_while_taken
from dnslb.election.raft.store import SqliteStore
from dnslb.election.store_watch import STATE_DIRECTORY, StoreWatch, WatchedElector
from dnslb.election.surroundings import Surroundings
from dnslb.metrics.families import Counters
from dnslb.model.operator import Command, CommandReply
from dnslb.net.clock import Clock


class DurableRaftCoordinator(RaftCoordinator):
    """A `RaftCoordinator` whose state survives the loss of its directory (`safety.md` 3.12)."""

    def __init__(
        self, config: Config, clock: Clock, counters: Counters, daemon: Surroundings
    ) -> None:
        async def perform_as_leader(command: Command, timeout_s: float) -> CommandReply:
            await self._watch.require_durable()
            return await daemon.perform(command, timeout_s)

        super().__init__(config, clock, counters, replace(daemon, perform=perform_as_leader))
        member = self._member
        directory, database = member._directory, member._journal._store
        assert isinstance(database, SqliteStore)
        files = MemberFiles(directory, database, member.node)
        self._watch = StoreWatch(directory, files, member.own_alerts, daemon.note, RESTART_ADVICE)
        self._watching = trio.CancelScope()
        self._take_backup = partial(take_backup, member.node, member.machine, member.execute, clock)
        self.elector = WatchedElector(self.elector, self._watch)
        self.own_alerts |= {STATE_DIRECTORY}

    async def serve(
        self, handlers: Handlers, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        handlers.take_backup = self._take_backup
        member = self._member
        async with trio.open_nursery() as nursery:
            await nursery.start(super().serve, handlers)
            task_status.started()
            if self._takes_part:
                with self._watching:
                    async with trio.open_nursery() as watching:
                        watching.start_soon(self._watch.run)
                        await hand_over_while_taken(self._watch, member.node, member.elector)

    async def leave(self, *, clean: bool) -> None:
        await super().leave(clean=clean)
        await self._watch.check()

    def shut(self) -> None:
        self._watching.cancel()
        super().shut()
