"""The state file passes the conformance suite for state stores."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from dnslb.election.singleton import StateFileStore
from dnslb.election.state_directory import STATE_FILE_NAME
from dnslb.ports import StateStore
from tests.conformance.state_store import PublishedStates, StateStoreSuite, running_store
from tests.fake_clock import FakeClock


class FileStoreHarness:
    def __init__(self, directory: Path) -> None:
        self.path = directory / "state" / STATE_FILE_NAME
        self.path.parent.mkdir()
        self.clock = FakeClock()

    @asynccontextmanager
    async def open(self) -> AsyncIterator[tuple[StateStore, PublishedStates]]:
        store = StateFileStore(self.path, self.clock)
        async with running_store(store) as states:
            yield store, states

    async def start(self, published: PublishedStates) -> None:
        await StateFileStore(self.path, self.clock).run(published)

    def pass_time(self, seconds: float) -> None:
        self.clock.jump_wall(seconds)

    async def break_storage(self) -> None:
        await trio.Path(self.path.parent).rename(self.path.parent.with_name("away"))

    async def repair_storage(self) -> None:
        await trio.Path(self.path.parent.with_name("away")).rename(self.path.parent)

    async def damage(self) -> None:
        state_bytes = await trio.Path(self.path).read_bytes()
        corrupt_data = state_bytes.replace(b"192.0.2.1", b"192.0.2.9")
        assert corrupt_data != state_bytes
        await trio.Path(self.path).write_bytes(corrupt_data)


class TestStateFileStore(StateStoreSuite):
    @pytest.fixture
    def store_harness(self, tmp_path: Path) -> FileStoreHarness:
        return FileStoreHarness(tmp_path)
