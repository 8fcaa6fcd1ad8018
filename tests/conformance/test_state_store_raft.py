"""The Raft store passes the conformance suite for state stores, with one member and with two."""

import contextlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.raft.consensus.lease import LAN_TIMINGS
from dnslb.errors import NoLeader
from dnslb.ports import StateStore
from tests.conformance.state_store import PublishedStates, StateStoreSuite, running_store
from tests.election.raft.daemons import RaftCluster, RaftDaemon
from tests.fake_clock import FakeClock

NAME, PEER_NAME = "a", "b"


class RaftStoreHarness:
    """A Raft store. ``peer`` is a second voter, added so that stopping it loses the quorum."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.clock = FakeClock()
        self.is_bootstrapped = False
        self.daemon = RaftDaemon(NAME, directory / NAME, self.clock)
        self.peer: RaftDaemon | None = None
        self.cluster: RaftCluster | None = None

    @asynccontextmanager
    async def open(self) -> AsyncIterator[tuple[StateStore, PublishedStates]]:
        async with trio.open_nursery() as nursery:
            daemons = [self.daemon] if self.peer is None else [self.daemon, self.peer]
            self.cluster = RaftCluster(self.directory, nursery, {d.name: d for d in daemons})
            should_bootstrap, self.is_bootstrapped = not self.is_bootstrapped, True
            await self.cluster.open(NAME, should_bootstrap=should_bootstrap, should_publish=False)
            store = self.daemon.member.store
            async with running_store(store) as states, trio.open_nursery() as elector_nursery:
                elector_nursery.start_soon(
                    self.daemon.member.elector.run, self.daemon.leases.append
                )
                if self.peer is not None:
                    await self.cluster.open(PEER_NAME)
                await self.become_leader()
                yield store, states
                elector_nursery.cancel_scope.cancel()
            nursery.cancel_scope.cancel()

    async def become_leader(self) -> None:
        assert self.cluster is not None
        while (leader := await self.cluster.wait_for_lease_holder()) is not self.daemon:
            with contextlib.suppress(NoLeader):  # the caller retries
                await leader.member.elector.hand_over(NAME)

    async def start(self, published: PublishedStates) -> None:
        async with trio.open_nursery() as nursery:
            await RaftCluster(self.directory, nursery, {NAME: self.daemon}).open(
                NAME, should_publish=False
            )
            nursery.start_soon(self.daemon.member.store.run, published)

    def pass_time(self, seconds: float) -> None:
        self.clock.suspend(seconds)

    async def break_storage(self) -> None:
        assert self.cluster is not None
        self.peer = await self.cluster.open(PEER_NAME)
        await self.daemon.run_raft_command("add_voter", PEER_NAME, self.peer.address, "0")
        await self.cluster.kill(self.peer)
        await trio.sleep(LAN_TIMINGS.lease_s * 10)
        assert self.daemon.member.node.member.role != "leader"

    async def repair_storage(self) -> None:
        assert self.cluster is not None
        await self.cluster.open(PEER_NAME)
        await self.become_leader()

    async def damage(self) -> None:
        path = trio.Path(self.directory / NAME / "raft.sqlite")
        database_bytes = await path.read_bytes()
        await path.write_bytes(database_bytes[:100] + b"\xff" * (len(database_bytes) - 100))


@pytest.mark.slow
class TestRaftStateStore(StateStoreSuite):
    @pytest.fixture
    def store_harness(self, tmp_path: Path, autojump_clock: MockClock) -> RaftStoreHarness:
        return RaftStoreHarness(tmp_path)
