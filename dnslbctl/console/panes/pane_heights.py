"""Divides the screen's lines among stacked panes according to their content. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class HeightDemand(NamedTuple):
    """The height that a pane needs to be usable, and the height that shows all its content."""

    minimum: int
    full: int


def allocate_heights(lines: int, demands: Sequence[HeightDemand]) -> list[int]:
    """Return a height for each pane, such that the heights add up to `lines`.

    Each pane first gets its minimum; if even those do not fit, the tallest panes shrink. The
    remaining lines are shared equally until a pane is complete, and any surplus goes to the last.
    """
    heights = [min(demand) for demand in demands]
    while sum(heights) > max(lines, 0):
        heights[heights.index(max(heights))] -= 1
    for _ in range(lines - sum(heights)):
        short_panes = [i for i, demand in enumerate(demands) if heights[i] < demand.full]
        heights[min(short_panes, key=lambda i: heights[i] - demands[i].minimum, default=-1)] += 1
    return heights
