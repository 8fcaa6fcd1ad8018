"""Waiters see the newest value, and never disturb each other."""

import trio
from trio.testing import MockClock, assert_checkpoints, wait_all_tasks_blocked

from dnslb.net.watchable import Watchable, wait_any_event
from dnslb.ports import Observable


async def test_a_waiter_gets_the_newest_value() -> None:
    watchable = Watchable("a")
    values_and_revisions: list[tuple[str, int]] = []

    async def wait() -> None:
        value = await watchable.wait_changed(0)
        values_and_revisions.append((value, watchable.revision))

    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(wait)
        await wait_all_tasks_blocked()
        watchable.set("b")
        watchable.set("c")
    assert values_and_revisions == [("c", 2)] * 3


async def test_a_change_that_was_missed_returns_at_once() -> None:
    watchable = Watchable(1)
    watchable.set(2)
    with assert_checkpoints():
        assert await watchable.wait_changed(0) == 2


async def test_cancelled_wait_does_not_consume_change() -> None:
    watchable = Watchable(1)
    with trio.CancelScope() as scope:
        scope.cancel()
        await watchable.wait_changed(0)
    assert scope.cancelled_caught
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watchable.wait_changed, 0)
        nursery.start_soon(watchable.wait_changed, 0)
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    watchable.set(2)
    assert await watchable.wait_changed(0) == 2


async def test_an_equal_value_is_a_change_too() -> None:
    watchable = Watchable(1)
    watchable.set(1)
    assert watchable.revision == 1


async def test_wait_value_returns_when_predicate_holds(autojump_clock: MockClock) -> None:
    watchable = Watchable(0)

    async def count_to_five() -> None:
        for value in range(1, 6):
            await trio.sleep(1)
            watchable.set(value)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(count_to_five)
        assert await watchable.wait_value(lambda value: value >= 3) == 3
        assert trio.current_time() == 3
    with assert_checkpoints():
        assert await watchable.wait_value(lambda value: value == 5) == 5


async def test_no_change_between_two_waits_is_missed() -> None:
    watchable = Watchable(0)
    seen_values: list[int] = []

    async def collect_values() -> None:
        revision = watchable.revision
        while watchable.value < 3:
            seen_values.append(await watchable.wait_changed(revision))
            revision = watchable.revision

    async with trio.open_nursery() as nursery:
        nursery.start_soon(collect_values)
        for value in (1, 2, 3):
            await wait_all_tasks_blocked()
            watchable.set(value)
    assert seen_values == [1, 2, 3]


def test_watchable_implements_watched_protocol() -> None:
    watchable: Observable[int] = Watchable(7)
    assert (watchable.value, watchable.revision) == (7, 0)


async def test_the_first_of_several_events_ends_the_wait() -> None:
    first_event, second_event = trio.Event(), trio.Event()
    second_event.set()
    await wait_any_event(first_event, second_event)
    assert not first_event.is_set()
