"""The coordinator for ``--election singleton``: a single instance with a local state directory."""

from dataclasses import dataclass

import trio

from dnslb import __version__
from dnslb.config.config import Config
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.election.failover_space import FailoverSpaceKeeper
from dnslb.election.interfaces import DaemonServices
from dnslb.election.singleton import SingletonElector, StateFileStore
from dnslb.election.state_directory import STATE_FILE_NAME, StateDirectory
from dnslb.election.state_directory_monitor import (
    DirectoryGuardedElector,
    StateDirectoryMonitor,
)
from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterCommand, ClusterReply, ClusterView, MemberView, Role
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.net.clock import Clock

_RESTART_ADVICE = (
    "first save the output of dnslbctl overrides, and reapply those overrides afterwards"
)


class SingletonCoordinator(Coordinator):
    """The coordinator of a single instance, which holds the lease by locking its state directory.

    The constructor raises `LocalError` if the directory is unusable or locked by another process.
    """

    def __init__(self, config: Config, clock: Clock, daemon: DaemonServices) -> None:
        self._directory = StateDirectory(config.state_dir)
        path = self._directory.path / STATE_FILE_NAME
        self._store = StateFileStore(path, clock, self._directory)
        self._directory_monitor = StateDirectoryMonitor(
            self._directory, self._store, daemon.alerts, daemon.record_event, _RESTART_ADVICE
        )
        self._space_keeper = FailoverSpaceKeeper(
            path, self._store, self._directory_monitor, daemon.get_failover_bytes, daemon.alerts
        )
        self._singleton_elector = elector = SingletonElector(
            self._store,
            daemon.alerts,
            instance_id=config.instance_id,
            owner_id=config.owner_id or "",
        )
        cluster = _SingleNode(config.instance_id, config.election, elector, self._directory_monitor)
        guarded_elector = DirectoryGuardedElector(elector, self._directory_monitor)
        super().__init__(daemon, self._store, guarded_elector, cluster)

    async def _run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._directory_monitor.run)
            nursery.start_soon(self._space_keeper.run)

    async def perform(self, command: Command, timeout_s: float) -> CommandReply:
        await self._directory_monitor.require_durable()
        return await super().perform(command, timeout_s)

    async def leave(self, *, clean: bool) -> None:
        await super().leave(clean=clean)
        await self._directory_monitor.check_and_repair()
        # Without a recorded start, the flag still describes the previous process.
        has_run = self._singleton_elector.has_recorded_start
        if clean and has_run and not self._directory_monitor.is_locked_by_other:
            await self._store.record_clean_stop()

    async def aclose(self) -> None:
        self._directory.close()
        await super().aclose()


@dataclass(eq=False, repr=False)
class _SingleNode:
    """A `dnslb.ports.Cluster` that contains only this instance and rejects membership commands."""

    _instance_id: str
    _election_mode: str
    _elector: SingletonElector
    _directory_monitor: StateDirectoryMonitor

    async def execute(self, command: ClusterCommand) -> ClusterReply:
        await trio.lowlevel.checkpoint()
        raise CommandRefused(
            f"'raft {command.name}' needs a Raft cluster, but this instance runs with "
            f"--election {self._election_mode}"
        )

    def view(self) -> ClusterView:
        lease = None if self._directory_monitor.is_locked_by_other else self._elector.lease
        role: Role = "standby" if lease is None else "leader"
        leader = None if lease is None else (self._instance_id, "")
        member = MemberView(
            id=self._instance_id,
            address="",
            suffrage="voter",
            role=role,
            is_self=True,
            version=__version__,
        )
        return ClusterView(role, None if lease is None else lease.term, leader, (member,))
