"""Limits the load that ``dnslb init`` puts on each server, and reports its progress."""

import sys
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager

import trio

from dnslb.net.clock import mono_s

NAMES_PER_ADDRESS_MAX = 4
NAMES_AT_ONCE_MAX = 100
PROGRESS_INTERVAL_S = 5.0


class Progress:
    """Counts the names that a stage has finished. A stage that ends quickly prints nothing."""

    def __init__(self, stage: str, total: int) -> None:
        self._stage = stage
        self._total = total
        self._done = 0
        self._printed_at = mono_s()

    def advance(self, count: int = 1) -> None:
        self._done += count
        is_due = mono_s() - self._printed_at >= PROGRESS_INTERVAL_S
        if is_due and self._done < self._total:
            self._printed_at = mono_s()
            print(f"{self._stage}: {self._done:,} of {self._total:,} names", file=sys.stderr)


class ProbeSlots:
    """Lets only a few names probe an address at a time.

    A name waits before its probes start, so the wait never counts towards their timeouts.
    """

    def __init__(self) -> None:
        self._overall = trio.Semaphore(NAMES_AT_ONCE_MAX)
        self._by_address: defaultdict[str, trio.Semaphore] = defaultdict(
            lambda: trio.Semaphore(NAMES_PER_ADDRESS_MAX)
        )

    @asynccontextmanager
    async def reserve(self, addresses: Iterable[str]) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            # All names take their slots in the same order, so none can deadlock.
            for address in sorted(set(addresses)):
                await stack.enter_async_context(self._by_address[address])
            await stack.enter_async_context(self._overall)
            yield
