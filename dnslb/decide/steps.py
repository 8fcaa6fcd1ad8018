"""Runs the generators with which the controller lets other tasks run during long work."""

from collections.abc import Generator


def run_to_completion[T](steps: Generator[object, None, T]) -> T:
    """Run a generator to completion without yielding to other tasks, and return its result."""
    while True:
        try:
            next(steps)
        except StopIteration as stop:
            result: T = stop.value
            return result
