"""Runs the asynchronous part of a command without importing the daemon, which takes a second."""

from collections.abc import Awaitable, Callable

import trio

from dnslb.errors import DnslbError, leaf_exceptions


def run_async[T](async_fn: Callable[[], Awaitable[T]]) -> T:
    """Run ``async_fn`` under trio, and unwrap exception groups that hold only expected errors.

    A `KeyboardInterrupt` in the group is raised on its own. If all exceptions are `DnslbError` or
    `BrokenPipeError`, the first one is raised.
    """
    try:
        return trio.run(async_fn)
    except BaseExceptionGroup as error_group:
        leaf_errors = list(leaf_exceptions(error_group))
        if any(isinstance(leaf, KeyboardInterrupt) for leaf in leaf_errors):
            raise KeyboardInterrupt from error_group
        if all(isinstance(leaf, DnslbError | BrokenPipeError) for leaf in leaf_errors):
            raise leaf_errors[0] from error_group
        raise
