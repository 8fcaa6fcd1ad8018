"""Multiple selection: the rows that the user marked so that one command applies to all. No I/O.

Marks belong to row keys rather than positions, so rows that appear later are not marked.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence

MARKED_MAX = 100
"""The maximum number of marked rows in one command; more could not be reviewed in its form."""


class MarkedRows:
    """The marked row keys of one pane, in the order of marking.

    `can` tests if a key is markable.
    """

    def __init__(self, can: Callable[[Hashable], bool]) -> None:
        self.keys: dict[Hashable, None] = {}
        self.can = can
        self._last: Hashable | None = None
        """The most recently marked key, where a range selection starts."""

    def __len__(self) -> int:
        return len(self.keys)

    def toggle(self, keys: Sequence[Hashable]) -> None:
        """Mark all of `keys`, or unmark them if all are already marked."""
        if all(key in self.keys for key in keys):
            self.unmark(keys)
        else:
            self._add(keys)

    def mark_range(self, listed: Sequence[Hashable], key: Hashable) -> None:
        """Mark the rows of `listed` from the most recently marked one to `key`."""
        first = last = listed.index(key)
        if self._last in self.keys and self._last in listed:
            first = listed.index(self._last)
        low, high = sorted((first, last))
        self._add([one for one in listed[low : high + 1] if self.can(one)])

    def _add(self, keys: Sequence[Hashable]) -> None:
        if keys:
            self.keys |= dict.fromkeys(keys)
            self._last = keys[-1]

    def unmark(self, keys: Iterable[Hashable]) -> None:
        for key in keys:
            self.keys.pop(key, None)

    def prune(self) -> None:
        """Unmark rows that are no longer markable, so a row that disappears comes back unmarked."""
        self.unmark([key for key in self.keys if not self.can(key)])
