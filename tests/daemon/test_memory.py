"""Old garbage and cached history are released once the process has grown."""

from unittest import mock

import pytest
import trio

from dnslb.daemon import memory
from dnslb.model.checks.monitor import to_address

SMALL, LARGE = 300_000, 2_000_000


@pytest.mark.parametrize(
    ("blocks", "growth", "is_busy", "collections"),
    [
        (SMALL, 1.01, False, 0),
        (SMALL, 1.1, False, 1),
        (SMALL, 1.1, True, 0),
        (SMALL, 2, True, 1),
        (LARGE, 1.1, False, 0),
        (LARGE, 2, False, 1),
    ],
)
async def test_collection_needs_more_growth_where_a_stall_would_hurt(
    autojump_clock, blocks: int, growth: float, is_busy: bool, collections: int
) -> None:
    to_address("192.0.2.1")
    with mock.patch.object(memory, "sys") as fake_sys, mock.patch.object(memory, "gc") as fake_gc:
        fake_sys.getallocatedblocks.return_value = blocks
        reclaimer = memory.MemoryReclaimer(lambda: is_busy)
        fake_sys.getallocatedblocks.return_value = blocks * growth
        with trio.move_on_after(5 * memory.INTERVAL_S):
            await reclaimer.run()
    assert fake_gc.collect.call_count == collections
    assert (to_address.cache_info().currsize == 0) == bool(collections)
