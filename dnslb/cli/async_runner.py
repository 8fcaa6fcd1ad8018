"""Runs the asynchronous part of a verb. Imports nothing of the daemon, which takes a second."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

import trio

from dnslb.errors import DnslbError, leaves_of

T = TypeVar("T")


def run_verb(work: Callable[[], Awaitable[T]]) -> T:
    """`trio.run` for a verb. Of a group of exceptions it raises the interrupt, or the first one if
    all are a `DnslbError` or tell that nobody reads the output any more."""
    try:
        return trio.run(work)
    except BaseExceptionGroup as group:
        leaves = list(leaves_of(group))
        if any(isinstance(leaf, KeyboardInterrupt) for leaf in leaves):
            raise KeyboardInterrupt from group
        if all(isinstance(leaf, DnslbError | BrokenPipeError) for leaf in leaves):
            raise leaves[0] from group
        raise
