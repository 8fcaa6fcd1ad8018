"""Stores a subset of an address's names in a size that does not grow with their number. No I/O.

An address has at most `RANGES_MAX` ranges of sorted names. They may therefore include some names
that have already been checked.
"""

from collections.abc import Container, Iterable
from itertools import pairwise

RANGES_MAX = 24
"""Enough for the gaps that a sample leaves."""

type Ranges = tuple[tuple[str, str], ...]


def to_ranges(selected: Container[str], all_names: Iterable[str]) -> Ranges:
    """Return at most `RANGES_MAX` ranges that cover the selected names, and few of the others."""
    names = sorted(all_names)
    positions = [position for position, name in enumerate(names) if name in selected]
    if not positions:
        return ()
    gaps = [(before, after) for before, after in pairwise(positions) if after > before + 1]
    widest = sorted(gaps, key=lambda gap: gap[0] - gap[1])[: RANGES_MAX - 1]
    firsts = [positions[0], *sorted(after for _, after in widest)]
    lasts = [*sorted(before for before, _ in widest), positions[-1]]
    return tuple((names[first], names[last]) for first, last in zip(firsts, lasts, strict=True))


def is_in_ranges(name: str, ranges: Ranges) -> bool:
    return any(first <= name <= last for first, last in ranges)
