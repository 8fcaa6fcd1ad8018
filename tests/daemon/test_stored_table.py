"""Saving a table of the stored state: retries, concurrent saves, and the loss of the lease."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import pytest
import trio

from dnslb.daemon.stored_table import StoredTable
from dnslb.errors import StoreError
from dnslb.model.state.stored_state import State
from dnslb.model.state.table_rows import AddressOwner
from tests.daemon.notify.notifier_harness import FakeStore

RETRY_S = 10.0
FIRST = {"192.0.2.1": AddressOwner("web1")}
SECOND = {"192.0.2.2": AddressOwner("web2")}


class Rig:
    """A table whose store takes one second for each save."""

    def __init__(self) -> None:
        self.failures: list[StoreError] = []
        self.table = StoredTable[AddressOwner](State, "address_owners", self.failures.append)
        self.store = FakeStore()
        self.store.delay_s = 1.0

    async def stored_after(self, wait_s: float) -> dict[str, AddressOwner]:
        await trio.sleep(wait_s)
        return dict(self.store.state.address_owners)

    async def fail_to_save(self, rows: dict[str, AddressOwner], duration_s: float) -> None:
        self.store.error = "the disk is full"
        self.table.update(rows)
        await trio.sleep(duration_s)
        self.store.error = None


@asynccontextmanager
async def running_table(**options: Any) -> AsyncIterator[Rig]:
    rig = Rig()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(rig.table.run, rig.store, retry_s=RETRY_S, **options))
        await trio.sleep(1)
        yield rig
        nursery.cancel_scope.cancel()


async def test_each_series_of_failures_is_reported_once_and_retried(autojump_clock) -> None:
    async with running_table() as rig:
        for count, rows in enumerate((FIRST, SECOND), start=1):
            await rig.fail_to_save(rows, 3 * RETRY_S)
            assert await rig.stored_after(RETRY_S) == rows
            assert len(rig.failures) == count


async def test_update_waits_for_the_retry_unless_a_save_is_requested(autojump_clock) -> None:
    async with running_table() as rig:
        await rig.fail_to_save(FIRST, 1.5)
        rig.table.update(SECOND)
        assert await rig.stored_after(2) == {}
        rig.table.request_save()
        assert await rig.stored_after(2) == SECOND


async def test_update_during_a_successful_retry_is_saved(autojump_clock) -> None:
    async with running_table() as rig:
        await rig.fail_to_save(FIRST, 1.5)
        assert await rig.stored_after(RETRY_S) == {}
        rig.table.update(SECOND)
        assert await rig.stored_after(1) == FIRST
        assert await rig.stored_after(1) == SECOND


async def test_save_removes_a_row_that_a_concurrent_save_adds(autojump_clock) -> None:
    async with running_table() as rig:
        rig.table.update(FIRST)
        await trio.sleep(0.5)
        rig.table.rows = SECOND
        await rig.table.save(rig.store)
        assert await rig.stored_after(0) == SECOND


async def test_nothing_is_saved_or_pruned_without_the_lease(autojump_clock) -> None:
    options = {"may_store": lambda: False, "prune": pytest.fail, "get_interval_s": lambda: 5.0}
    async with running_table(**options) as rig:
        rig.table.update(FIRST)
        assert await rig.stored_after(60) == {}
