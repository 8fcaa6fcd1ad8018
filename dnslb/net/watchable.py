"""An observable value whose changes tasks can wait for. Implements `dnslb.ports.Observable`.

It is not a queue: a waiting task sees only the latest value when it runs.
"""

from collections.abc import Callable

import trio


class Watchable[T]:
    """A value with a revision counter, one writer and many watchers, within one trio run."""

    def __init__(self, value: T) -> None:
        self._value = value
        self._revision = 0
        self._change_waiters = trio.lowlevel.ParkingLot()

    @property
    def value(self) -> T:
        """The current value."""
        return self._value

    @property
    def revision(self) -> int:
        """The number of times that the value has been set, starting at 0."""
        return self._revision

    def set(self, value: T) -> None:
        """Replace the value and wake all waiters, even if the new value is equal to the old one."""
        self._value = value
        self._revision += 1
        self._change_waiters.unpark_all()

    async def wait_changed(self, revision: int) -> T:
        """Wait until the revision differs from ``revision``, and return the current value.

        Until the caller's next await, `revision` corresponds to the returned value.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._revision == revision:
            while self._revision == revision:
                await self._change_waiters.park()
        else:
            await trio.lowlevel.cancel_shielded_checkpoint()
        return self._value

    async def wait_value(self, predicate: Callable[[T], bool]) -> T:
        """Wait for a value that satisfies ``predicate``, and return it.

        A matching value is missed if it is replaced before this task runs.
        """
        await trio.lowlevel.checkpoint()
        while not predicate(self._value):
            await self._change_waiters.park()
        return self._value


async def wait_any_event(*events: trio.Event) -> None:
    """Wait until at least one of the events is set."""

    async def wait_then_cancel(event: trio.Event) -> None:
        await event.wait()
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for event in events:
            nursery.start_soon(wait_then_cancel, event)
