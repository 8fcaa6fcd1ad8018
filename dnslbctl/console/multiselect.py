"""The rows of a pane that a person marked, so that one order is about all of them.

Pure. Marks are on keys, not on lines: what comes into the list later is not marked.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence

MARKED_MAX = 100
"""So many one order takes, and so many a person can still look through in its form."""


class Marks:
    """In the order in which they were made. ``can``: whether a key may be marked at all."""

    def __init__(self, can: Callable[[Hashable], bool]) -> None:
        self.keys: dict[Hashable, None] = {}
        self.can = can
        self._last: Hashable | None = None
        """Where a range begins."""

    def __len__(self) -> int:
        return len(self.keys)

    def turn(self, keys: Sequence[Hashable]) -> None:
        """Marks all of them; if they are marked, none of them."""
        if all(key in self.keys for key in keys):
            self.forget(keys)
        else:
            self._add(keys)

    def extend(self, listed: Sequence[Hashable], key: Hashable) -> None:
        """Marks what the list has from the row that was marked last to ``key``."""
        first = last = listed.index(key)
        if self._last in self.keys and self._last in listed:
            first = listed.index(self._last)
        low, high = sorted((first, last))
        self._add([one for one in listed[low : high + 1] if self.can(one)])

    def _add(self, keys: Sequence[Hashable]) -> None:
        if keys:
            self.keys |= dict.fromkeys(keys)
            self._last = keys[-1]

    def forget(self, keys: Iterable[Hashable]) -> None:
        for key in keys:
            self.keys.pop(key, None)

    def keep(self) -> None:
        """Only what may still be marked: what left and comes back is not marked any more."""
        self.forget([key for key in self.keys if not self.can(key)])
