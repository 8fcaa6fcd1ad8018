"""Runs one call per item concurrently."""

from collections.abc import Awaitable, Callable, Iterable

import trio


async def gather[T, R](items: Iterable[T], function: Callable[[T], Awaitable[R]]) -> list[R]:
    """Run ``function`` on all ``items`` concurrently, and return the results in their order."""
    results_by_index: dict[int, R] = {}

    async def store_result(index: int, item: T) -> None:
        results_by_index[index] = await function(item)

    async with trio.open_nursery() as nursery:
        for index, item in enumerate(items):
            nursery.start_soon(store_result, index, item)
    return [results_by_index[index] for index in sorted(results_by_index)]
