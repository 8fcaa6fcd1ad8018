"""Releases the memory that a long-running process no longer needs.

Python's own full collections are made rare at startup, because they stall the event loop. Old
objects in reference cycles, such as a replaced configuration or the probe of a removed endpoint,
would then stay for weeks. `MemoryReclaimer` collects them at a quiet moment instead.

`CollectionPause` keeps the other collections out of a large failover.
"""

import gc
import sys
from collections.abc import Callable

import trio

from dnslb.model.caches import clear_caches
from dnslb.net.clock import next_tick
from dnslb.net.system.fd_limit_and_malloc import trim_heap

INTERVAL_S = 30.0
SMALL_HEAP_BLOCKS_MAX = 600_000
"""The number of allocated objects, about 100 MB, up to which a full collection is brief."""
SMALL_HEAP_GROWTH = 1.03
LARGE_HEAP_GROWTH = 1.5
PAUSED_THRESHOLD = 500_000
"""The number of new objects, about 50 MB, that start a collection even during a pause."""


class CollectionPause:
    """Postpones automatic garbage collection, which delays the writes of 2,000 names by 60 ms.

    A pause only raises the collector's threshold, so its garbage is bounded however long it lasts.
    """

    def __init__(self) -> None:
        # The threshold to restore; None without a pause.
        self._usual_threshold: int | None = None

    def begin(self) -> None:
        """Begin a pause, unless the process has one."""
        threshold, _, _ = gc.get_threshold()
        if threshold != PAUSED_THRESHOLD:
            self._usual_threshold = threshold
            gc.set_threshold(PAUSED_THRESHOLD)

    def end(self) -> None:
        """End the pause that this object began, if any."""
        if self._usual_threshold is not None:
            gc.set_threshold(self._usual_threshold)
            self._usual_threshold = None


class MemoryReclaimer:
    """Collects garbage and empties caches whenever the number of objects has grown enough."""

    def __init__(self, is_busy: Callable[[], bool]) -> None:
        self._is_busy = is_busy
        # The fewest allocated objects since the last collection.
        self._blocks_min = sys.getallocatedblocks()

    async def run(self) -> None:
        """Reclaim memory until cancelled. A busy process waits, for at most another interval."""
        while True:
            await trio.sleep(INTERVAL_S)
            with trio.move_on_after(INTERVAL_S):
                while self._is_busy():  # noqa: ASYNC110 - no event marks its end
                    await trio.sleep_until(next_tick(1.0))
            self._reclaim()

    def _reclaim(self) -> None:
        is_small = self._blocks_min <= SMALL_HEAP_BLOCKS_MAX
        growth = SMALL_HEAP_GROWTH if is_small and not self._is_busy() else LARGE_HEAP_GROWTH
        blocks = sys.getallocatedblocks()
        if blocks > growth * self._blocks_min:
            clear_caches()
            gc.collect()
            self._blocks_min = sys.getallocatedblocks()
        else:
            self._blocks_min = min(self._blocks_min, blocks)
        trim_heap()
