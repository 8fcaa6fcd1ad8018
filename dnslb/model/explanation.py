"""Why addresses were selected, with the count of healthy ones kept as numbers.

Health can change while a write is in flight, and the write's log entry must then state the new
count.
"""

from typing import NamedTuple


class HealthCount(NamedTuple):
    """A name's addresses by state, printed as ``2 of 3 addresses healthy, 1 drained``."""

    healthy: int
    total: int
    is_cname: bool = False
    others: tuple[tuple[int, str], ...] = ()
    """The number of addresses in each other state that is worth mentioning."""
    unchecked: int = 0
    healthy_after_write: int | None = None
    """Set if ``healthy`` was out of date when a write ended."""

    def __str__(self) -> str:
        noun = "targets" if self.is_cname else "addresses"
        text = f"{self.healthy} of {self.total} {noun} healthy"
        if self.healthy_after_write is not None:
            text += f" before the write (now {self.healthy_after_write})"
        for count, state in self.others:
            text += f", {count} {state}"
        if self.unchecked:
            text += f", {self.unchecked} not checked yet"
        return text


type Explanation = tuple[str | HealthCount, ...]
"""The consecutive parts of a sentence."""


def format_explanation(explanation: Explanation) -> str:
    return "".join(map(str, explanation))
