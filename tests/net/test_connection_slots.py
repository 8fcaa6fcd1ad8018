"""Which connection is evicted when there are more clients than slots."""

import trio
import trio.testing

from dnslb.net.listeners import ConnectionLimiter


class IdleClients:
    """Clients that stay connected until they are evicted."""

    def __init__(self, nursery: trio.Nursery, slots: ConnectionLimiter) -> None:
        self._nursery = nursery
        self._slots = slots
        self.evicted_names: list[str] = []

    async def connect(self, *limit_keys: str) -> None:
        for i, limit_key in enumerate(limit_keys):
            self._nursery.start_soon(self._hold_slot, limit_key, f"{limit_key}{i}")
            await trio.testing.wait_all_tasks_blocked()

    async def _hold_slot(self, limit_key: str, name: str) -> None:
        with self._slots.occupy_slot(limit_key):
            await trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.SUCCEEDED)
        self.evicted_names.append(name)


async def test_connection_flood_evicts_only_its_own_sender() -> None:
    async with trio.open_nursery() as nursery:
        slots = ConnectionLimiter(10, 3)
        clients = IdleClients(nursery, slots)
        await clients.connect("m", "x", "x", "x", "x", "x")
        assert clients.evicted_names == ["x1", "x2"]
        assert len(slots) == 4
        slots.cancel_all()


async def test_full_pool_evicts_oldest_slot_of_peer_with_most_slots() -> None:
    async with trio.open_nursery() as nursery:
        slots = ConnectionLimiter(4, 3)
        clients = IdleClients(nursery, slots)
        await clients.connect("m", "x", "x", "y", "z")
        assert clients.evicted_names == ["x1"]
        await clients.connect("z")
        assert clients.evicted_names == ["x1", "z4"]
        slots.cancel_all()
        await trio.testing.wait_all_tasks_blocked()
        assert len(slots) == 0


async def test_slot_is_released_on_exit() -> None:
    slots = ConnectionLimiter(1, 1)
    for _ in range(3):
        with slots.occupy_slot("m") as scope:
            await trio.lowlevel.checkpoint()
        assert not scope.cancel_called
    assert len(slots) == 0
