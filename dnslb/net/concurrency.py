"""Runs one call per item concurrently."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar

import trio

T = TypeVar("T")
R = TypeVar("R")


async def gather(items: Iterable[T], call: Callable[[T], Awaitable[R]]) -> list[R]:
    """Run ``call`` on all ``items`` concurrently, and return the results in their order."""
    results: dict[int, R] = {}

    async def run(index: int, item: T) -> None:
        results[index] = await call(item)

    async with trio.open_nursery() as nursery:
        for index, item in enumerate(items):
            nursery.start_soon(run, index, item)
    return [results[index] for index in sorted(results)]
