"""Validates the benchmarks' options."""

import argparse
from collections.abc import Callable


class UsageError(Exception):
    """The options contradict each other."""


def bounded(kind: type[float], lowest: float, highest: float) -> Callable[[str], float]:
    """Return an argparse type for an int or a float in this range."""

    def number(text: str) -> float:
        value = kind(text)
        if not lowest <= value <= highest:
            raise argparse.ArgumentTypeError(f"must be between {lowest} and {highest}")
        return value

    return number
