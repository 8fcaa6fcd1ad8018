"""Which connection is evicted when there are more clients than slots."""

from __future__ import annotations

import trio
import trio.testing

from dnslb.net.listeners import ConnectionSlots


class Guests:
    """Clients that stay connected until they are evicted."""

    def __init__(self, nursery: trio.Nursery, places: ConnectionSlots) -> None:
        self._nursery = nursery
        self._places = places
        self.gone: list[str] = []

    async def come(self, *accounts: str) -> None:
        for number, account in enumerate(accounts):
            self._nursery.start_soon(self._stay, account, f"{account}{number}")
            await trio.testing.wait_all_tasks_blocked()

    async def _stay(self, account: str, name: str) -> None:
        with self._places.occupy(account):
            await trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.SUCCEEDED)
        self.gone.append(name)


async def test_connection_flood_evicts_only_its_own_sender() -> None:
    async with trio.open_nursery() as nursery:
        places = ConnectionSlots(10, 3)
        guests = Guests(nursery, places)
        await guests.come("m", "x", "x", "x", "x", "x")
        assert guests.gone == ["x1", "x2"]
        assert len(places) == 4
        places.clear()


async def test_full_pool_evicts_oldest_slot_of_peer_with_most_slots() -> None:
    async with trio.open_nursery() as nursery:
        places = ConnectionSlots(4, 3)
        guests = Guests(nursery, places)
        await guests.come("m", "x", "x", "y", "z")
        assert guests.gone == ["x1"]
        await guests.come("z")
        assert guests.gone == ["x1", "z4"]
        places.clear()
        await trio.testing.wait_all_tasks_blocked()
        assert len(places) == 0


async def test_slot_is_released_on_exit() -> None:
    places = ConnectionSlots(1, 1)
    for _ in range(3):
        with places.occupy("m") as scope:
            await trio.lowlevel.checkpoint()
        assert not scope.cancel_called
    assert len(places) == 0
