"""Divides the screen's lines among stacked panes according to their content. No I/O."""

from collections.abc import Sequence
from typing import NamedTuple


class HeightDemand(NamedTuple):
    """The height that a pane needs to be usable, and the height that shows all its content."""

    min_height: int
    full_height: int


def allocate_heights(line_count: int, demands: Sequence[HeightDemand]) -> list[int]:
    """Return a height for each pane, such that the heights add up to `line_count`.

    Each pane first gets its minimum; if even those do not fit, the tallest panes shrink. The
    remaining lines are shared equally until a pane is complete, and any surplus goes to the last.
    """
    heights = [min(demand) for demand in demands]
    while sum(heights) > max(line_count, 0):
        heights[heights.index(max(heights))] -= 1
    for _ in range(line_count - sum(heights)):
        short_panes = [i for i, demand in enumerate(demands) if heights[i] < demand.full_height]
        heights[min(short_panes, key=lambda i: heights[i] - demands[i].min_height, default=-1)] += 1
    return heights
