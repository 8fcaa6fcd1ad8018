"""Multiple selection: the rows that the user marked so that one command applies to all. No I/O.

Marks belong to row keys rather than positions, so rows that appear later are not marked.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence

MARKED_MAX = 100
"""The maximum number of marked rows in one command; more could not be reviewed in its form."""


class MarkedRows:
    """The marked row keys of one pane, in the order of marking.

    `can_mark` tests if a key is markable.
    """

    def __init__(self, can_mark: Callable[[Hashable], bool]) -> None:
        self.keys: dict[Hashable, None] = {}
        self.can_mark = can_mark
        self._anchor_key: Hashable | None = None
        """The most recently marked key, where a range selection starts."""

    def __len__(self) -> int:
        return len(self.keys)

    def toggle(self, keys: Sequence[Hashable]) -> None:
        """Mark all of `keys`, or unmark them if all are already marked."""
        if all(key in self.keys for key in keys):
            self.unmark(keys)
        else:
            self._mark(keys)

    def mark_range(self, listed_keys: Sequence[Hashable], key: Hashable) -> None:
        """Mark the rows of `listed_keys` from the most recently marked one to `key`."""
        anchor_index = cursor_index = listed_keys.index(key)
        if self._anchor_key in self.keys and self._anchor_key in listed_keys:
            anchor_index = listed_keys.index(self._anchor_key)
        low, high = sorted((anchor_index, cursor_index))
        self._mark([row_key for row_key in listed_keys[low : high + 1] if self.can_mark(row_key)])

    def _mark(self, keys: Sequence[Hashable]) -> None:
        if keys:
            self.keys |= dict.fromkeys(keys)
            self._anchor_key = keys[-1]

    def unmark(self, keys: Iterable[Hashable]) -> None:
        for key in keys:
            self.keys.pop(key, None)

    def prune(self) -> None:
        """Unmark rows that are no longer markable, so a row that disappears comes back unmarked."""
        self.unmark([key for key in self.keys if not self.can_mark(key)])
